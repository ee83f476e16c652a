"""A response that sends a client to another broker names the right one, as far as its sender can know it.

A leader or a coordinator must be the one in the sender's metadata, with its right address. A preferred read replica
must be an in-sync follower in the consumer's rack, and a controller an unfenced broker.

No history shows a wrong choice, because the client gets an error there, asks again, and only loses time.
"""

from __future__ import annotations

from typing import Any, Final

from tautolog.core.coordinator.journal import partition_of
from tautolog.core.metadata.names import OFFSETS_TOPIC, SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC
from tautolog.core.runtime.node import CONTROLLERS
from tautolog.invariants.observer import Asked, Node, Rule
from tautolog.protocol.messages.fetch import FetchRequest
from tautolog.protocol.messages.find_coordinator import FindCoordinatorRequest
from tautolog.protocol.messages.metadata import MetadataRequest
from tautolog.protocol.messages.produce import ProduceRequest
from tautolog.protocol.messages.share_acknowledge import ShareAcknowledgeRequest
from tautolog.protocol.messages.share_fetch import ShareFetchRequest
from tautolog.sim.cluster import PORT
from tautolog.sim.guarantees import Guarantee

_LOGS_OF_COORDINATORS: Final = (OFFSETS_TOPIC, TRANSACTIONS_TOPIC, SHARE_STATE_TOPIC)
"""By the key type of FindCoordinator."""


class Redirects(Rule):
    """Checks leaders (also of KIP-951), coordinators, controllers, read replicas (KIP-392), and their addresses."""

    requests = (
        MetadataRequest,
        FindCoordinatorRequest,
        ProduceRequest,
        FetchRequest,
        ShareFetchRequest,
        ShareAcknowledgeRequest,
    )

    def received(self, node: Node, asked: Asked) -> None:
        """Note the ids of the topics, because a topic can be deleted and created again while a response waits."""
        asked.notes[self] = {name: topic.topic_id for name, topic in node.broker.image.topics.items()}

    def _is_replaced(self, node: Node, asked: Asked, name: str) -> bool:
        """Whether the response may describe an earlier topic with this name."""
        topic = node.broker.image.topics.get(name)
        return topic is not None and asked.notes[self].get(name) not in {None, topic.topic_id}

    def answered(self, node: Node, asked: Asked, answer: Any) -> None:
        if asked.peer.listener == CONTROLLERS:
            return
        if isinstance(asked.body, FindCoordinatorRequest):
            named = [found for found in answer.coordinators or [answer] if not found.error_code]
            for found in named:
                _check_coordinator(node, asked.body.key_type, getattr(found, "key", asked.body.key), found.node_id)
        elif isinstance(asked.body, MetadataRequest):
            named = answer.brokers
            if node.request is asked:  # a response that has waited may be older
                _check_controller(node, answer.controller_id)
            for topic in answer.topics:
                for part in () if self._is_replaced(node, asked, topic.name) else topic.partitions:
                    _check_leader(node, asked, topic.name, part.partition_index, part)
        else:
            named = answer.node_endpoints
            for topic in answer.responses:
                name = _name_of(node, topic)
                if not self._is_replaced(node, asked, name):
                    _check_partitions(node, asked, name, topic)
        for broker in named:
            if (broker.host, broker.port) != (f"broker-{broker.node_id}", PORT):
                _fail(node, f"{broker.host}:{broker.port} for broker {broker.node_id}")


def _name_of(node: Node, topic: Any) -> str:
    """Depending on its API and its version, a response has the id of a topic or its name."""
    known = node.broker.image.by_id.get(topic.topic_id)
    return known.name if known else getattr(topic, "name", "") or getattr(topic, "topic", "")


def _check_partitions(node: Node, asked: Asked, name: str, topic: Any) -> None:
    if isinstance(asked.body, ProduceRequest):
        for part in topic.partition_responses:
            _check_leader(node, asked, name, part.index, part.current_leader)
        return
    for part in topic.partitions:
        _check_leader(node, asked, name, part.partition_index, part.current_leader)
        if isinstance(asked.body, FetchRequest) and part.preferred_read_replica >= 0:
            _check_read_replica(node, asked.body.rack_id, name, part.partition_index, part.preferred_read_replica)


def _check_leader(node: Node, asked: Asked, topic: str, index: int, named: Any) -> None:
    """A response that has waited may name the leader of an earlier epoch."""
    if named.leader_id <= 0 or (state := node.broker.image.partition(topic, index)) is None:
        return
    is_current = node.request is asked or named.leader_epoch >= state.leader_epoch
    if is_current and (named.leader_id, named.leader_epoch) != (state.leader, state.leader_epoch):
        text = f"broker {named.leader_id} as the leader of {topic}-{index} in epoch {named.leader_epoch}"
        _fail(node, f"{text}, but broker {state.leader} leads in epoch {state.leader_epoch}")


def _check_controller(node: Node, broker: int) -> None:
    """Any broker forwards requests to the controller, so it only has to be reachable."""
    if broker >= 0 and ((known := node.broker.image.brokers.get(broker)) is None or known.fenced):
        _fail(node, f"broker {broker} as the controller, which is unknown or fenced")


def _check_coordinator(node: Node, key_type: int, key: str, broker: int) -> None:
    partitions = node.broker.image.topics[_LOGS_OF_COORDINATORS[key_type]].partitions
    if broker != (leader := partitions[partition_of(key, len(partitions))].leader):
        _fail(node, f"broker {broker} as the coordinator of {key}, but broker {leader} leads its log")


def _check_read_replica(node: Node, rack: str, topic: str, index: int, broker: int) -> None:
    """A consumer stays with that replica for minutes, so one that is out of sync would starve it."""
    partition, text = node.broker.replicas.get(topic, index), f"broker {broker} to read {topic}-{index}"
    if partition is None or not partition.leads:
        _fail(node, f"{text}, although only the leader may choose")
    elif broker == node.node_id or broker not in partition.isr:
        _fail(node, f"{text}, which is not a follower in the ISR {list(partition.isr)}")
    elif node.broker.image.brokers[broker].rack != rack:
        _fail(node, f"{text}, which is not in its rack {rack}")


def _fail(node: Node, destination: str) -> None:
    node.fail(f"a client is sent to {destination}", Guarantee.DESCRIPTIONS)
