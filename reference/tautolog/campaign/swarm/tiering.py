"""The feature `tiered-storage`: its configs, the faults of the store, and what the store must have at the end of a run."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from tautolog.campaign.swarm.features import Feature, Mix
from tautolog.core.broker import Broker
from tautolog.core.remote import claims, keys
from tautolog.invariants.log.tiering import objects_of, published
from tautolog.sim.choices import Stream
from tautolog.sim.faults import FAULTS, Fault
from tautolog.sim.object_store import Objects, SimStore

_TROUBLES: Final = tuple(name for name, kind in FAULTS.items() if kind.layer == "store")
_EVENTS: Final = ("uploading", "uploading", "uploaded", "uploaded", "remote-read", "remote-deletion")


def tiered_configs(stream: Stream, pause_ms: int) -> dict[str, str]:
    """Draw the configs of a tiered topic. Its records leave the disks within a run, and each `retention.*` of a seed allows them."""
    by_time, by_size = stream.pick([(True, False), (False, True), (True, True)])
    return {
        "remote.storage.enable": "true",
        "cleanup.policy": "delete",
        "internal.segment.bytes": str(stream.pick([1 << 30, 4000, 4000])),
        "segment.ms": str(stream.pick([2 * pause_ms, pause_ms, pause_ms // 2])),
        "local.retention.ms": str(stream.pick([pause_ms, pause_ms // 3]) if by_time else -2),
        "local.retention.bytes": str(stream.pick([400, 1, 1]) if by_size else -2),
    }


def draw_store_faults(stream: Stream, mix: Mix, brokers: Sequence[str], *, after_ms: int) -> Iterator[Fault]:
    """Draw troubles of the store, and brokers that end or fall silent while they use it."""
    timeout = mix.timeout_ms
    troubles = stream.some(_TROUBLES, 400_000)
    for _ in range(stream.between(1, 5) if Feature.TIERED_STORAGE in mix else 0):
        at_ms = after_ms + stream.between(100, mix.seconds * 1000)
        kind, for_ms = stream.pick([*troubles, "store-late-writes"]), stream.between(timeout // 4, 2 * timeout)
        in_ms = kind in {"store-slow", "store-late-writes"}
        amount = stream.between(100, 3 * timeout) if in_ms else stream.between(*FAULTS[kind].amounts)
        if stream.below(3):
            yield Fault(at_ms, kind, (stream.pick([*brokers, "@leader", "@brokers", "@brokers"]),), for_ms, amount)
        if stream.below(2):  # its write arrives when the next leader works
            end = stream.pick(["kill", "kill", "power-off", "pause", "cut-off"])
            down_ms = stream.between(1, stream.pick([timeout // 4, 3 * timeout]))
            event, delay_us = stream.pick(_EVENTS), stream.below(stream.pick([1, 3000, 30_000]))
            yield Fault(at_ms, end, ("@node",), down_ms, on=event, skip=stream.below(4), delay_us=delay_us)
    if Feature.TIERED_STORAGE in mix and len(brokers) > 1 and stream.below(2):
        yield from _left_behind(stream, mix, brokers, after_ms + stream.between(100, timeout))


def _left_behind(stream: Stream, mix: Mix, brokers: Sequence[str], at_ms: int) -> Iterator[Fault]:
    """A broker misses records until only the store has them.

    The broker may then fail while it drops its log, or have to lead soon afterwards.
    """
    timeout = mix.timeout_ms
    away_ms = stream.between(2 * timeout, 3 * timeout)
    yield Fault(at_ms, stream.pick(["kill", "cut-off"]), (stream.pick(brokers),), away_ms)
    kind, target = stream.pick(
        [
            ("kill", "@node"),
            ("power-off", "@node"),
            ("write-error", "@node"),
            ("remove-error", "@node"),
            ("kill", "@other"),
        ]
    )
    delay_us = stream.below(stream.pick([1, 3000, 30_000, 300_000]))
    amount, for_ms = int(kind.endswith("-error")), stream.between(1, timeout)
    yield Fault(at_ms, kind, (target,), for_ms, amount, on="remote-restart", skip=stream.below(3), delay_us=delay_us)


def unfinished(store: SimStore, brokers: Sequence[Broker]) -> list[str]:
    """The complete segments that are not in the store, and the objects that nobody refers to. The cluster must be at rest."""
    return ["a write to the store is in flight"] if store.writes_on_their_way else differences(store, brokers)


def differences(store: Objects, brokers: Sequence[Broker]) -> list[str]:
    """Return what `unfinished` returns, for a store to which no write is on its way."""
    waiting = [
        f"{partition.topic}-{partition.index}: the records from offset {offset} on are not uploaded"
        for broker in brokers
        for partition in broker.replicas.partitions.values()
        if partition.leads and (log := partition.log).config.remote_storage_enable and log.segments
        if (offset := max(partition.remote.end_offset, log.start_offset)) < log.segments[-1].base_offset
        and not (log.config.remote_log_copy_disable or log.config.remote_copy_lag_ms)
    ]
    waiting += [
        f"{topic}-{index}: broker {broker.node_id} keeps a segment, and waits for the claim or the store"
        for broker in brokers
        for topic, index in broker.replicas.partitions
        if broker.tiering.evidence.is_awaited((topic, index))
    ]
    newest = max(brokers, key=lambda broker: broker.metadata.end_offset)
    image, cluster_id = newest.image, newest.cluster_id
    wanted = {
        key
        for folder, segment in published(image, cluster_id)
        for key in (*objects_of(folder, segment), keys.published_key(folder, segment))
    }
    if image.store_claim is not None:
        wanted.add(claims.key(cluster_id, image.store_claim.name))
    waiting += [f"the store lacks {key}" for key in sorted(wanted - store.data.keys())]
    undescribed = {
        keys.partition_folder(cluster_id, topic.name, topic.topic_id, index)
        for topic in image.topics.values()
        for index in range(len(topic.partitions) * topic.tiered)
    }
    for key in sorted(store.data.keys() - wanted, reverse=True):
        folder = key.rpartition("/")[0]
        if keys.state_of(key) is None or folder not in undescribed:
            waiting.append(f"the object {key} is orphaned")
        else:
            undescribed.remove(folder)
    return waiting + [f"the store has no description of {folder}" for folder in sorted(undescribed)]
