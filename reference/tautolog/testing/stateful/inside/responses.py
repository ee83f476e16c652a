"""Each request gets exactly one response, and gets it when waiting can no longer help.

No history shows a missing response, because the client gives up after its timeout, repeats the request, and only loses
that time. A second response never leaves the server, which then may send either of the two.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from tautolog.core.groups import offset_limits
from tautolog.core.partition.partition import Partition
from tautolog.core.runtime.node import Reply
from tautolog.invariants.observer import Asked, Due, Node, Observer, Rule
from tautolog.protocol.messages import api_keys as keys
from tautolog.sim.guarantees import Guarantee
from tautolog.testing.stateful.brokers.features import api_name

_WRITES_OF_GROUPS: Final = frozenset(
    {
        *(keys.OFFSET_COMMIT, keys.OFFSET_FETCH, keys.OFFSET_DELETE, keys.HEARTBEAT, keys.LEAVE_GROUP),
        *(keys.CONSUMER_GROUP_HEARTBEAT, keys.SHARE_GROUP_HEARTBEAT),
    }
)
"""After the time of `_leader_query_ms`, these wait only until the state of their group is committed."""
_OF_REBALANCES: Final = frozenset({keys.JOIN_GROUP, keys.SYNC_GROUP})


class Responses(Rule):
    """Fails at a second response, and tells `Progress` which responses are due."""

    def __init__(self, observer: Observer) -> None:
        super().__init__(observer)
        self._answered: set[Any] = set()

    def replying(self, node: Node, reply: Reply) -> None:
        if reply.token in self._answered:
            node.fail(f"a request gets a second response: {reply.message!r:.300}", Guarantee.ANSWERED)
        self._answered.add(reply.token)

    def due(self, node: Node) -> Iterator[Due]:
        for asked in node.asked.values():
            waits = f"the {api_name(asked.key)} of {asked.client_id} at {asked.at_ms} ms has no response"
            partitions = _awaited(node, asked)
            if partitions and not any(partition is not None and partition.leads for partition in partitions):
                yield f"{waits}, although this broker has lost the leadership that it needs,", _leader_query_ms(asked)
            if asked.key == keys.DELETE_RECORDS:
                yield waits, max(asked.body.timeout_ms, 0)
            elif asked.key in _WRITES_OF_GROUPS:
                limit_ms = _leader_query_ms(asked) + node.broker.config.get_int("offsets.commit.timeout.ms")
                if asked.key == keys.OFFSET_COMMIT and node.broker.syncs_always:  # it outlasts slow syncs
                    limit_ms += node.broker.config.get_int("replica.lag.time.max.ms")
                yield waits, limit_ms


def _leader_query_ms(asked: Asked) -> int:
    """How long a request may wait for other brokers before its coordinator decides the response.

    An OffsetFetch first asks the leaders of its partitions whether the records below its offsets have survived.
    """
    if asked.key == keys.OFFSET_FETCH:
        return offset_limits.TIMEOUT_MS
    return 0


def _awaited(node: Node, asked: Asked) -> list[Partition | None]:
    """The partitions whose leadership a request needs. It is empty if the request may also wait for another broker."""
    body, broker = asked.body, node.broker
    if asked.key == keys.PRODUCE and body.transactional_id is None:
        places = [(_name(node, topic), data.index) for topic in body.topic_data for data in topic.partition_data]
        return [broker.replicas.get(*place) for place in places]
    if asked.key == keys.DELETE_RECORDS:
        places = [(topic.name, part.partition_index) for topic in body.topics for part in topic.partitions]
        return [broker.replicas.get(*place) for place in places]
    if asked.key in _WRITES_OF_GROUPS | _OF_REBALANCES:
        groups = getattr(body, "groups", None) or [body]
        return [broker.groups.journal.partition(group.group_id) for group in groups]
    if asked.key == keys.END_TXN:
        return [broker.transactions.journal.partition(body.transactional_id)]
    return []


def _name(node: Node, topic: Any) -> str:
    known = node.broker.image.by_id.get(topic.topic_id)
    return str(topic.name if known is None else known.name)
