"""The fixed tests of Fetch and ListOffsets."""

from __future__ import annotations

from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys as keys
from tautolog.protocol.messages import offset_for_leader_epoch as epochs
from tautolog.protocol.messages.fetch import ForgottenTopic
from tautolog.protocol.records.batch import batches
from tautolog.protocol.records.codecs import Codec
from tautolog.sim.clients.consumer import EARLIEST, LATEST
from tautolog.testing.conformance.fixed.definition import fixed_test
from tautolog.testing.conformance.fixed.probe import ANY_ERROR, NAME, BrokerProbe
from tautolog.testing.conformance.fixed.topic import READ_COMMITTED, OwnTopic, wall_ms
from tautolog.testing.stateful.background.swarm.lookups import MAX_TIMESTAMP, wrong_lookup
from tautolog.testing.stateful.brokers.features import ESSENTIAL
from tautolog.testing.stateful.clients.entries import entries


@fixed_test()
def seek(kafka: BrokerProbe) -> None:
    """A consumer can begin at each offset, also inside a batch, and gets all records from there on."""
    topic = OwnTopic(kafka)
    for count in (3, 1, 3):
        topic.write(count)
    for offset in range(7):
        kafka.expect(
            "skipped-record", f"what a read from offset {offset} gets", topic.read(offset, 7), [*range(offset, 7)]
        )


@fixed_test()
def partition_ends(kafka: BrokerProbe) -> None:
    """ListOffsets and Fetch report the first offset and the one after the last record, also in an empty partition."""
    topic = OwnTopic(kafka)
    for end in (0, 3, 6):
        kafka.eventually("wrong-offset", "the latest offset", lambda: topic.list_offset(LATEST).offset, end)
        kafka.expect("wrong-offset", "the earliest offset", topic.list_offset(EARLIEST).offset, 0)
        for offset in {0, end}:
            fetched = topic.fetch(offset, limit=1, isolation_level=READ_COMMITTED)
            topic.consume(fetched, offset)
            finding = f"a fetch returned the partition, which ends at {end}, with the"
            stable, high = fetched.last_stable_offset, fetched.high_watermark
            kafka.check("wrong-offset", high == end, f"{finding} high watermark {high}")
            kafka.check("wrong-offset", stable in {end, -1}, f"{finding} last stable offset {stable}")
        topic.write(3)


@fixed_test()
def offset_out_of_range(kafka: BrokerProbe) -> None:
    """A fetch beyond the end gets OFFSET_OUT_OF_RANGE, without which auto.offset.reset never applies."""
    topic = OwnTopic(kafka)
    topic.write(2)
    for offset in (1_000_000, 3):
        code = topic.fetch(offset, errors=ANY_ERROR).error_code
        kafka.expect_error("wrong-offset", "a fetch beyond the end", code, ErrorCode.OFFSET_OUT_OF_RANGE)


@fixed_test()
def fetch_limits(kafka: BrokerProbe) -> None:
    """A fetch ends at max_bytes and at partition_max_bytes, but it gets its first batch whole (KIP-74)."""
    topic = OwnTopic(kafka)
    for _ in range(4):
        topic.write([topic.record(padding=3000)])
    for name, field in (("partition_max_bytes", "limit"), ("max_bytes", "max_bytes")):
        for limit in (100, 4000):
            sizes = [batch.size for batch in batches(topic.fetch_records(0, **{field: limit}).records)]
            finding = f"a fetch with {name}={limit} gets {len(sizes)} batches with {sum(sizes)} bytes"
            kafka.check("wrong-response", sum(sizes[:-1]) <= limit, finding)  # no client minds one batch more


@fixed_test()
def long_poll(kafka: BrokerProbe) -> None:
    """A fetch waits for min_bytes, so an idle consumer does not spin. A new record or max_wait_ms ends the wait."""
    topic, now_ms = OwnTopic(kafka), kafka.session.now_ms
    topic.write(1)
    for what, offset, min_bytes in (("at the end", 1, 1), ("below min_bytes", 0, 100_000)):
        began_ms = now_ms()
        topic.fetch(offset, min_bytes=min_bytes, max_wait_ms=1000 * kafka.time_scale)
        kafka.check("wrong-response", now_ms() - began_ms >= 400, f"a fetch {what} does not wait for max_wait_ms")
    topic.read(0, 1, min_bytes=100_000)

    request, began_ms = topic.fetch_request(1, max_wait_ms=20_000 * kafka.time_scale), now_ms()
    waiting = kafka.send(request, topic.leader()._replace(lane="waiting"))
    kafka.cluster.wait(500)
    topic.write(1)
    topic.read(1, 2)
    readable_ms = now_ms() - began_ms
    kafka.ask(request, topic.leader, sent=waiting)
    was_woken = now_ms() - began_ms - kafka.session.refusals.throttled_ms < 19_000
    kafka.reached("a write in the first half of the wait", was_woken or readable_ms < 10_000)
    kafka.check("wrong-response", was_woken, "a fetch goes on waiting for a record that another fetch has got")


@fixed_test(Fetch=7)
def fetch_sessions(kafka: BrokerProbe) -> None:
    """A fetch session remembers its partitions until the consumer removes them (KIP-227)."""
    topic = OwnTopic(kafka)
    if not (session_id := kafka.ask(topic.fetch_request(0, session_epoch=0), topic.leader).session_id):
        kafka.skip("the broker declines fetch sessions")
    forgotten = [ForgottenTopic(topic.real_name, topic.id, [0])]
    topic.write(1)
    topic.read(0, 1)
    for epoch, (removed, wanted) in enumerate((([], [0]), (forgotten, [])), 1):
        request = topic.fetch_request(0, session_id=session_id, session_epoch=epoch, forgotten_topics_data=removed)
        request.topics, request.max_wait_ms = [], (5000 if wanted else 100) * kafka.time_scale
        response = kafka.ask(request, topic.leader, errors=[ErrorCode.FETCH_SESSION_ID_NOT_FOUND])
        if response.error_code or (response.throttle_time_ms and wanted and not response.responses):
            kafka.skip("the broker has evicted or throttled the fetch session")
        found = [offset for part in entries(response, "responses.partitions") for offset in topic.consume(part, 0)]
        kafka.expect("unconverged", "the list of offsets in an incremental fetch", found, wanted)
    kafka.ask(topic.fetch_request(0, session_id=session_id), topic.leader)  # it closes the session


@fixed_test()
def offsets_by_time(kafka: BrokerProbe) -> None:
    """A search by time finds the first record from that time on, also inside a batch, and nothing after the last."""
    topic, start_ms = OwnTopic(kafka), wall_ms() - 1000
    for codec, times in (
        (Codec.uncompressed, (10, 30, 20)),
        (Codec.gzip, (30, 40, 60, 50)),
        (Codec.uncompressed, (45,)),
    ):
        topic.write([topic.record()._replace(timestamp_ms=start_ms + at_ms) for at_ms in times], codec=codec)
    topic.read(0, 8)
    model, place = kafka.model.records, (topic.name, 0)
    if not model.keeps_timestamps(topic.name):
        kafka.skip("the broker sets its own timestamps")
    wanted = {0: 0} | {
        start_ms + at_ms: offset for at_ms, offset in {10: 0, 11: 1, 20: 1, 30: 1, 45: 5, 61: -1}.items()
    }
    if kafka.versions[keys.LIST_OFFSETS] >= 7:
        wanted[MAX_TIMESTAMP] = 5
    for timestamp, offset in wanted.items():
        found = topic.list_offset(timestamp)
        finding = wrong_lookup(model, place, timestamp, found, [*model.log(place).values()])
        kafka.check("wrong-lookup", not finding, f"ListOffsets of {NAME} with read_uncommitted {finding}")
        kafka.expect("wrong-lookup", f"the offset for the time {timestamp}", found.offset, offset)


@fixed_test("leader epochs", Fetch=9)
def leader_epochs(kafka: BrokerProbe) -> None:
    """A leader serves the epoch that Metadata names, and knows its end, or consumers see a truncation (KIP-320)."""
    topic = OwnTopic(kafka)
    topic.write(3)
    if (current := topic.partitions()[0].leader_epoch) < 0:
        kafka.skip("Metadata has no leader epochs")
    written = next(iter(batches(topic.fetch_records(0, epoch=current).records))).leader_epoch
    kafka.check(
        "wrong-epoch", written <= current, f"a batch has the leader epoch {written}, and Metadata has {current}"
    )
    epoch = current if written < 0 else written
    asked = epochs.OffsetForLeaderTopic(topic.real_name, [epochs.OffsetForLeaderPartition(0, current, epoch)])
    found = kafka.only(kafka.ask(epochs.OffsetForLeaderEpochRequest(-1, [asked]), topic.leader), "topics.partitions")
    finding = (
        f"OffsetForLeaderEpoch of {NAME} got epoch {found.leader_epoch} and the end {found.end_offset} for epoch "
        f"{epoch} of {topic.name}-0, but consumers have got the offsets 0 to 2 with epoch {epoch}"
    )
    kafka.check("wrong-epoch", (found.leader_epoch, found.end_offset) == (epoch, 3), finding)


@fixed_test()
def record_api_versions(kafka: BrokerProbe) -> None:
    """Each advertised version of Metadata, Produce, Fetch and ListOffsets since Kafka 0.11 works."""
    topic, offered = OwnTopic(kafka), kafka.session.admin.offer.versions
    lowest = {key: max(version, offered[key][0]) for key, version in ESSENTIAL.items()}
    for offset in range(1 + max(kafka.versions[key] - version for key, version in lowest.items())):
        kafka.check("wrong-response", 0 in topic.partitions(), "Metadata lacks partition 0")
        topic.write([topic.record(headers=[("name", "value")])])
        topic.read(offset, offset + 1)
        kafka.expect("wrong-offset", "the latest offset", topic.list_offset(LATEST).offset, offset + 1)
        kafka.versions |= {key: max(version, kafka.versions[key] - 1) for key, version in lowest.items()}
