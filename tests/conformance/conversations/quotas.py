"""Conversations about client quotas: changes, filters, and limited clients."""

from __future__ import annotations

from conformance.conversations.producing import batch
from conformance.talk import Talk, conversation
from tautolog.protocol.messages.alter_client_quotas import (
    AlterClientQuotasRequest,
    AlterClientQuotasRequestEntityData,
    AlterClientQuotasRequestEntryData,
    OpData,
)
from tautolog.protocol.messages.describe_client_quotas import ComponentData, DescribeClientQuotasRequest
from tautolog.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from tautolog.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData

EXACT, DEFAULT, ANY = 0, 1, 2
PRODUCED, CONSUMED = "producer_byte_rate", "consumer_byte_rate"


def alter(
    talk: Talk, *entries: tuple[dict[str, str | None], dict[str, float | None]], only_check: bool = False
) -> None:
    """Change the quotas of these entities. None removes a quota."""
    body = AlterClientQuotasRequest(
        [
            AlterClientQuotasRequestEntryData(
                [AlterClientQuotasRequestEntityData(kind, name) for kind, name in entity.items()],
                [OpData(key, value or 0.0, value is None) for key, value in values.items()],
            )
            for entity, values in entries
        ],
        only_check,
    )
    answer = talk.quietly(body, 1)
    rows = [[e.error_code, sorted([d.entity_type, d.entity_name or ""] for d in e.entity)] for e in answer.entries]
    talk.note("altered", sorted(rows))


def settled(talk: Talk, count: int) -> None:
    """Wait until the broker knows that there are `count` quotas."""
    everything = DescribeClientQuotasRequest([], False)
    talk.until(lambda: talk.quietly(everything, 1), lambda answer: sum(len(e.values) for e in answer.entries) == count)


def describe(talk: Talk, *components: tuple[str, int, str | None], strict: bool = False) -> None:
    """Note the quotas that match a filter."""
    answer = talk.quietly(DescribeClientQuotasRequest([ComponentData(*one) for one in components], strict), 1)
    rows = [
        [sorted([d.entity_type, d.entity_name or ""] for d in e.entity), sorted([v.key, v.value] for v in e.values)]
        for e in answer.entries or []
    ]
    talk.note("described", [answer.error_code, answer.entries is None, sorted(rows)])


@conversation
def quotas_changed_and_described(talk: Talk) -> None:
    """Quotas of users, of client ids and of both, with filters."""
    alter(talk, ({"client-id": "one"}, {PRODUCED: 1000.0, CONSUMED: 2000.0}), ({"client-id": None}, {PRODUCED: 3000.0}))
    alter(talk, ({"user": "anna", "client-id": "one"}, {CONSUMED: 7.0}), ({"user": None}, {CONSUMED: 8.0}))
    settled(talk, 5)
    describe(talk)
    describe(talk, strict=True)
    describe(talk, ("client-id", EXACT, "one"))
    describe(talk, ("client-id", EXACT, "one"), strict=True)
    describe(talk, ("client-id", DEFAULT, None))
    describe(talk, ("client-id", ANY, None))
    describe(talk, ("user", ANY, None))
    describe(talk, ("user", ANY, None), ("client-id", EXACT, "one"))
    alter(talk, ({"client-id": "one"}, {PRODUCED: 1.0}), only_check=True)
    alter(talk, ({"client-id": "one"}, {PRODUCED: None}), ({"client-id": None}, {PRODUCED: None}))
    alter(talk, ({"client-id": "never"}, {PRODUCED: None}))
    settled(talk, 3)
    describe(talk, ("client-id", ANY, None))
    alter(talk, ({"client-id": "one"}, {CONSUMED: None}), ({"user": None}, {CONSUMED: None}))
    alter(talk, ({"user": "anna", "client-id": "one"}, {CONSUMED: None}))
    settled(talk, 0)
    describe(talk)


@conversation
def quotas_refused(talk: Talk) -> None:
    """Wrong entities, keys, values and filters."""
    alter(talk, ({}, {PRODUCED: 1.0}))
    alter(talk, ({"client-id": ""}, {PRODUCED: 1.0}))
    alter(talk, ({"planet": "mars"}, {PRODUCED: 1.0}))
    alter(talk, ({"client-id": "one"}, {"speed": 1.0}))
    alter(talk, ({"client-id": "one"}, {"speed": None}))
    for value in (0.0, -1.0, 0.5, 2.0**70):
        alter(talk, ({"client-id": "one"}, {PRODUCED: value}))
    alter(talk, ({"client-id": "one"}, {PRODUCED: 5.0}), ({"client-id": "one"}, {CONSUMED: 5.0}))
    alter(talk, ({"client-id": "one"}, {PRODUCED: 5.0}), ({"client-id": "two"}, {"speed": 5.0}))
    settled(talk, 1)
    describe(talk)
    alter(talk, ({"client-id": "one"}, {PRODUCED: None, CONSUMED: None}))
    describe(talk, ("", EXACT, "one"))
    describe(talk, ("planet", EXACT, "mars"))
    describe(talk, ("user", EXACT, "a"), ("user", EXACT, "b"))
    describe(talk, ("user", EXACT, None))
    describe(talk, ("user", DEFAULT, "a"))
    describe(talk, ("user", 7, None))


@conversation
def quotas_of_request_time_and_addresses(talk: Talk) -> None:
    """Each kind of entity has its own quotas. Only a percentage can be a fraction."""
    for entity in {"user": "anna"}, {"ip": "10.0.0.7"}, {"ip": "10.0.0.7", "user": "anna"}:
        for key in "request_percentage", "connection_creation_rate":
            for value in 200.0, 0.0, 0.5:
                alter(talk, (entity, {key: value}), only_check=True)
    alter(
        talk, ({"user": "anna"}, {"request_percentage": 0.5}), ({"ip": "10.0.0.7"}, {"connection_creation_rate": 5.0})
    )
    settled(talk, 2)
    describe(talk)
    describe(talk, ("ip", ANY, None))
    alter(
        talk, ({"user": "anna"}, {"request_percentage": None}), ({"ip": "10.0.0.7"}, {"connection_creation_rate": None})
    )
    settled(talk, 0)


@conversation
def clients_limited_by_quotas(talk: Talk) -> None:
    """The rate is that of about ten seconds. A client above its quota gets no records, and has to wait for its next answer."""
    topic = talk.topic()
    alter(talk, ({"client-id": None}, {PRODUCED: 10_000.0, CONSUMED: 10_000.0}))
    settled(talk, 2)
    for who, size in (("writes-50-kb", 50_000), ("writes-101-kb", 101_000)):
        data = TopicProduceData(topic, bytes(16), [PartitionProduceData(0, batch(b"x" * size))])
        answer = talk.quietly(ProduceRequest(None, -1, 30_000, [data]), 11, who)
        talk.note(who, [answer.responses[0].partition_responses[0].error_code, answer.throttle_time_ms > 0])
    for who, offset in (("reads-50-kb", 0), ("reads-101-kb", 1)):
        wanted = [FetchTopic(topic, bytes(16), [FetchPartition(0, fetch_offset=offset, partition_max_bytes=1)])]
        body = FetchRequest(max_wait_ms=0, min_bytes=1, max_bytes=1 << 20, session_epoch=-1, topics=wanted)
        answer = talk.quietly(body, 11, who)
        sizes = [len(part.records or b"") for part_of in answer.responses for part in part_of.partitions]
        talk.note(who, [answer.throttle_time_ms > 0, sizes])
    alter(talk, ({"client-id": None}, {PRODUCED: None, CONSUMED: None}))
