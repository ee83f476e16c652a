"""The work that is due in the metadata quorum: snapshots on each node, and fencing and elections at the controller."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from tautolog.core.channel import TRY_MS
from tautolog.core.controller.by_logs import LOOK_MS
from tautolog.core.metadata.image import Topic
from tautolog.core.quorum import quorum as quorum_module
from tautolog.invariants.observer import Due, Node
from tautolog.invariants.progress.facts import Facts
from tautolog.sim.guarantees import Guarantee


def due(facts: Facts) -> Iterator[Due]:
    """The work of a node for the metadata."""
    broker = facts.node.broker
    yield from _metadata_gets_a_snapshot(facts)
    if broker.quorum.leader is None:
        return
    yield from _silent_broker_is_fenced(facts)
    for topic in broker.controller.image.topics.values():
        for index, partition in enumerate(topic.partitions):
            if partition.leader < 0:
                yield from _eligible_replica_is_elected(topic, index, facts)


def _metadata_gets_a_snapshot(facts: Facts) -> Iterator[Due]:
    """A metadata log with twice the bytes that call for a snapshot gets one, or it would grow for ever."""
    broker = facts.node.broker
    log = broker.quorum.log
    if broker.metadata.end_offset != log.end_offset:
        return  # it has not applied all records yet
    if facts.disturbances.disk_has_refused:
        return
    usual_bytes = max(quorum_module.SNAPSHOT_AFTER_BYTES, 2 * log.snapshot_bytes)
    snapshot_after_bytes = min(broker.quorum.timing.snapshot_max_bytes, usual_bytes)
    if log.unsnapshotted_bytes > 2 * snapshot_after_bytes:
        limit_ms = facts.max_config("broker.session.timeout.ms")  # no config limits the time to write a snapshot
        yield f"the metadata after offset {log.snapshot.offset} gets no snapshot", limit_ms


def _silent_broker_is_fenced(facts: Facts) -> Iterator[Due]:
    """Within a session, each other broker sends a heartbeat or is fenced, so that its partitions get new leaders."""
    node = facts.node
    for broker in node.broker.controller.image.brokers.values():
        if broker.fenced or broker.node_id == node.node_id:
            continue
        heard = f"{facts.heartbeats[broker.node_id]} heartbeats in epoch {node.broker.quorum.epoch}"
        limit_ms = facts.max_config("broker.session.timeout.ms")
        yield f"broker {broker.node_id} is silent after {heard} and not fenced", limit_ms


def _eligible_replica_is_elected(topic: Topic, index: int, facts: Facts) -> Iterator[Due]:
    """A partition without a leader gets one, if an intact replica of its ISR or its ELR is on an active broker."""
    node = facts.node
    partition = topic.partitions[index]
    candidates = [
        broker
        for broker in node.broker.controller.image.brokers.values()
        if broker.active
        and broker.node_id in (*partition.isr, *partition.elr)
        and not _has_losses(node, broker.node_id, topic, index)
    ]
    if not candidates:
        return
    epochs = f"epoch {partition.leader_epoch}, with the broker epochs {[broker.epoch for broker in candidates]}"
    sentence = f"{topic.name}-{index} has an eligible replica and no leader in {epochs}"
    if any(broker.node_id in partition.isr for broker in candidates):
        yield sentence, 0
        return
    # The controller compares the logs. A report may have to be sent again, and then the election waits for the replicas
    # that are away. An in-sync replica whose broker stops is one of those.
    limit_ms = TRY_MS + facts.max_config("broker.session.timeout.ms") + LOOK_MS
    # A controller that is elected again has forgotten the reports.
    yield f"{sentence} and the quorum epoch {node.broker.quorum.epoch}", limit_ms


def _has_losses(controller: Node, node_id: int, topic: Topic, index: int) -> bool:
    """Whether a fault has changed the synced files of a replica, so that it may lack committed records."""
    node = controller.observer.nodes.get(node_id)
    return node is not None and node.has_losses(topic, index)


def check_preferred_leaders(facts: Facts, balance: Callable[[], None]) -> None:
    """The periodic election `balance` gives each partition its preferred leader, if that is in sync and active."""
    node = facts.node
    image = node.broker.controller.image
    unbalanced = []
    for topic in image.topics.values():
        for index, partition in enumerate(topic.partitions):
            preferred = partition.replicas[0]
            if partition.leader != preferred and preferred in partition.isr and image.brokers[preferred].active:
                unbalanced.append((f"{topic.name}-{index}", partition))
    balance()
    if facts.disturbances.disk_has_refused:
        return
    for name, partition in unbalanced[: node.broker.limits.elections_at_once]:  # the others are too many for one step
        if partition.leader != partition.replicas[0]:
            node.fail(f"{name} does not get its preferred leader", Guarantee.PROGRESS)
