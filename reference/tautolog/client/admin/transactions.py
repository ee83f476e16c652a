"""Lists, describes and aborts transactions (KIP-664). A refusal of the cluster raises `Failed`.

A coordinator knows each transaction by its transactional id. A *hanging* transaction is open in a partition although no coordinator
knows this, so no timeout ends it. Only such a transaction may be aborted in a single partition: any other could still commit its
records in the other partitions.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from typing import Any, Final, NamedTuple

from tautolog.client.admin import visibility
from tautolog.client.admin.visibility import DESCRIBE_TRANSACTIONS
from tautolog.client.cluster import TIMEOUT_SECONDS, is_temporary
from tautolog.client.errors import Failed
from tautolog.client.link import Link
from tautolog.client.protocol import FIND_COORDINATOR, LATEST, Api
from tautolog.client.reading import partitions
from tautolog.client.reading.partitions import AT_ONCE, NOBODY
from tautolog.core.metadata.acls import ResourceType
from tautolog.core.metadata.names import TRANSACTIONS_TOPIC
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages import write_txn_markers as markers
from tautolog.protocol.messages.describe_producers import DescribeProducersRequest, TopicRequest
from tautolog.protocol.messages.describe_transactions import DescribeTransactionsRequest
from tautolog.protocol.messages.find_coordinator import FindCoordinatorRequest
from tautolog.protocol.messages.init_producer_id import InitProducerIdRequest
from tautolog.protocol.messages.list_transactions import ListTransactionsRequest
from tautolog.protocol.topic_partition import TopicPartition

LIST_TRANSACTIONS: Final = Api(api_keys.LIST_TRANSACTIONS, 0, 0)
DESCRIBE_PRODUCERS: Final = Api(api_keys.DESCRIBE_PRODUCERS, 0, 0)
INIT_PRODUCER_ID: Final = Api(api_keys.INIT_PRODUCER_ID, 0, 4)
WRITE_MARKERS: Final = Api(api_keys.WRITE_TXN_MARKERS, 1, 1)
OF_TRANSACTIONS: Final = 1
"""The type of a key in FindCoordinator."""
ONGOING: Final = "Ongoing"
OPEN: Final = ONGOING, "PrepareCommit", "PrepareAbort", "PrepareEpochFence"
"""The states in which a transaction holds up `read_committed` consumers."""


class DescribedTransaction(NamedTuple):
    """The current or last transaction of a transactional id. `started_ms` is None unless it is open."""

    transactional_id: str
    state: str
    producer_id: int
    producer_epoch: int
    coordinator: int
    timeout_ms: int
    started_ms: int | None
    partitions: list[TopicPartition]


class OpenInPartition(NamedTuple):
    """A transaction as one partition knows it. `read_committed` consumers stop at `offset`."""

    topic: str
    partition: int
    offset: int
    producer_id: int
    producer_epoch: int
    coordinator_epoch: int
    last_timestamp_ms: int


def listed(link: Link, *, only_open: bool) -> list[DescribedTransaction]:
    """Return the transactions of all coordinators, ordered by id. Fails if one is missing, because the list would be incomplete."""
    metadata = link.metadata([TRANSACTIONS_TOPIC])
    if NOBODY in partitions.leaders(metadata).values():
        raise Failed(
            f"a partition of {TRANSACTIONS_TOPIC} has no leader, so some transactions have no coordinator; see tautolog cluster health"
        )
    request = ListTransactionsRequest(list(OPEN) if only_open else [])
    found = []
    for node_id in (broker.node_id for broker in metadata.brokers):
        answer = _patiently(link, "the list of transactions", lambda: link.ask(node_id, LIST_TRANSACTIONS, request))  # noqa: B023  # it is called at once
        names = [one.transactional_id for one in answer.transaction_states]
        for first in range(0, len(names), AT_ONCE):
            asked = DescribeTransactionsRequest(names[first : first + AT_ONCE])
            for one in link.ask(node_id, DESCRIBE_TRANSACTIONS, asked).transaction_states:
                if is_temporary(one.error_code):  # it has just got another coordinator
                    found.append(describe(link, one.transactional_id))
                elif one.error_code != ErrorCode.TRANSACTIONAL_ID_NOT_FOUND:
                    _check(link, f"transactional id {one.transactional_id}", one.error_code)
                    found.append(_transaction(one, node_id))
    return sorted({one.transactional_id: one for one in found if one.state in OPEN or not only_open}.values())


def describe(link: Link, name: str) -> DescribedTransaction:
    """Return the transaction of a transactional id."""
    # FindCoordinator would create the internal topic, and a question should change nothing.
    if link.metadata([TRANSACTIONS_TOPIC]).topics[0].error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
        _check(link, f"transactional id {name}", ErrorCode.TRANSACTIONAL_ID_NOT_FOUND)
    node_id = NOBODY

    def ask() -> Any:
        nonlocal node_id
        link.metadata([])
        found = link.ask(link.to_controller(), FIND_COORDINATOR, FindCoordinatorRequest(name, OF_TRANSACTIONS))
        if found.error_code:
            return found
        node_id = found.node_id
        return link.ask(node_id, DESCRIBE_TRANSACTIONS, DescribeTransactionsRequest([name])).transaction_states[0]

    return _transaction(_patiently(link, f"transactional id {name}", ask), node_id)


def abort(link: Link, name: str) -> DescribedTransaction:
    """Abort the open transaction of this id, fence its producer, and wait for the end. Return the transaction as it was."""
    found = describe(link, name)
    if found.state != ONGOING:
        what = "is already ending" if found.state in OPEN else "has no open transaction"
        raise Failed(f"transactional id {name} {what}: its state is {found.state}")
    request = InitProducerIdRequest(name, found.timeout_ms)  # as a new producer with this id does
    _patiently(
        link, f"transactional id {name}", lambda: link.ask(describe(link, name).coordinator, INIT_PRODUCER_ID, request)
    )
    return found


def hanging(link: Link, topics: Sequence[str] | None, older_than_ms: float) -> list[OpenInPartition]:
    """Return the hanging transactions of these topics or of all, whose last record has at least this age."""
    metadata = link.metadata(None if topics is None else list(topics))
    for topic in metadata.topics:
        _check(link, f"topic {topic.name}", topic.error_code)
    latest_ms = time.time() * 1000 - older_than_ms
    found = open_in(link, partitions.leaders(metadata))
    return _unknown(link, [one for one in found if not older_than_ms or one.last_timestamp_ms <= latest_ms])


def blocking(link: Link, leaders: dict[TopicPartition, int]) -> list[OpenInPartition]:
    """Return the hanging transactions of any age in these partitions. Without an open transaction, this only asks for offsets."""
    held = {partition: leaders[partition] for partition in held_up(link, leaders)}
    if not held or visibility.hidden(link, ResourceType.TRANSACTIONAL_ID, by_acls=False):
        return []
    return _unknown(link, open_in(link, held))


def held_up(link: Link, leaders: dict[TopicPartition, int]) -> dict[TopicPartition, int]:
    """Return the last stable offsets of the partitions that have an open transaction, and whose leaders respond."""
    ends = partitions.offsets(link, leaders, LATEST)  # first, so that a record which arrives meanwhile is not hidden
    stable = partitions.offsets(link, leaders, LATEST, committed=True)
    return {partition: offset for partition, offset in stable.items() if offset < ends.get(partition, 0)}


def abort_hanging(link: Link, topic: str, partition: int, offset: int) -> OpenInPartition:
    """Abort the hanging transaction that begins at this offset."""
    leader = partitions.leaders(link.metadata([topic])).get((topic, partition))
    place = f"{topic}:{partition}"
    if leader is None:
        raise Failed(
            f"partition {place} does not exist on {link.cluster}, or this user is not authorized to describe it"
        )
    candidates = open_in(link, {(topic, partition): leader})
    found = next((transaction for transaction in candidates if transaction.offset == offset), None)
    if found is None:
        raise Failed(
            f"no open transaction begins at offset {offset} of {place}; see tautolog transaction list --hanging"
        )
    if not _unknown(link, [found]):
        advice = "find its id with tautolog transaction list, and abort it by this id"
        raise Failed(f"the transaction at offset {offset} of {place} is not hanging: {advice}")
    marker = markers.WritableTxnMarker(
        found.producer_id,
        found.producer_epoch,
        transaction_result=False,
        topics=[markers.WritableTxnMarkerTopic(topic, [partition])],
        coordinator_epoch=max(0, found.coordinator_epoch),  # it is -1 before the first marker of this producer
    )
    answer = link.ask(leader, WRITE_MARKERS, markers.WriteTxnMarkersRequest([marker]))
    _check(link, f"the abort in {place}", answer.markers[0].topics[0].partitions[0].error_code)
    return found


def _unknown(link: Link, found: Sequence[OpenInPartition]) -> list[OpenInPartition]:
    """Keep those that no coordinator knows, and that are still open afterwards. The others may have ended between the two questions."""
    if not found:
        return []
    if hidden := visibility.hidden(link, ResourceType.TRANSACTIONAL_ID):
        advice = "connect as a user with Describe permission on all transactional ids"
        raise Failed(f"{hidden}, so a running transaction could be mistaken for a hanging one: {advice}")
    known = {(one.producer_id, *at) for one in listed(link, only_open=True) for at in one.partitions}
    unknown = [one for one in found if (one.producer_id, one.topic, one.partition) not in known]
    leaders = partitions.leaders(link.metadata(sorted({one.topic for one in unknown})))
    wanted = {(one.topic, one.partition) for one in unknown}
    wanted_leaders = {place: leader for place, leader in leaders.items() if place in wanted}
    still_open = {transaction[:4] for transaction in open_in(link, wanted_leaders)}
    return [transaction for transaction in unknown if transaction[:4] in still_open]


def open_in(link: Link, leaders: dict[TopicPartition, int]) -> list[OpenInPartition]:
    """Return the transactions that are open in these partitions, as their leaders know them."""
    led: dict[int, list[TopicPartition]] = {}
    for (topic, index), leader in leaders.items():
        if leader == NOBODY:
            raise Failed(
                f"partition {topic}:{index} has no leader, so its transactions cannot be read; see tautolog cluster health"
            )
        led.setdefault(leader, []).append((topic, index))
    found = []
    for leader, own in led.items():
        for chunk in partitions.in_requests(own):
            request = DescribeProducersRequest([TopicRequest(*item) for item in chunk.items()])
            for answer in link.ask(leader, DESCRIBE_PRODUCERS, request).topics:
                for part in answer.partitions:
                    link.cluster.check(f"partition {answer.name}:{part.partition_index}", part)
                    found += [
                        OpenInPartition(
                            answer.name,
                            part.partition_index,
                            one.current_txn_start_offset,
                            one.producer_id,
                            one.producer_epoch,
                            one.coordinator_epoch,
                            one.last_timestamp,
                        )
                        for one in part.active_producers
                        if one.current_txn_start_offset >= 0
                    ]
    return sorted(found)


def _transaction(one: Any, coordinator: int) -> DescribedTransaction:
    return DescribedTransaction(
        one.transactional_id,
        one.transaction_state,
        one.producer_id,
        one.producer_epoch,
        coordinator,
        one.transaction_timeout_ms,
        one.transaction_start_time_ms if one.transaction_state in OPEN else None,
        sorted((topic.topic, index) for topic in one.topics for index in topic.partitions),
    )


def _patiently(link: Link, subject: str, ask: Callable[[], Any]) -> Any:
    """Ask again while a coordinator loads, moves, or ends a transaction."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while True:
        answer = ask()
        again = is_temporary(answer.error_code) or answer.error_code == ErrorCode.CONCURRENT_TRANSACTIONS
        if not again or time.monotonic() > deadline:
            _check(link, subject, answer.error_code)
            return answer
        time.sleep(0.1)


def _check(link: Link, subject: str, code: int) -> None:
    if code == ErrorCode.TRANSACTIONAL_ID_NOT_FOUND:
        raise Failed(f"{subject} does not exist on {link.cluster}")
    if code:
        raise Failed(link.cluster.refusal(subject, code, None))
