"""The fixed tests of transactions. The model checks what each read returns."""

from __future__ import annotations

from typing import Final

from tautolog.sim.clients.consumer import LATEST
from tautolog.testing.conformance.fixed.definition import fixed_test
from tautolog.testing.conformance.fixed.probe import LIMIT_MS, SETTLING_MS, BrokerProbe, Timeout
from tautolog.testing.conformance.fixed.topic import READ_COMMITTED, OwnTopic, wall_ms

_LIBRARIES: Final = ("librdkafka", "java")
"""The first has version 1 of transactions, and the second has version 2 if the broker offers it (KIP-890)."""


@fixed_test("transactions")
def commit_and_abort(kafka: BrokerProbe) -> None:
    """From any offset, read_committed gets just the committed records, and read_uncommitted gets all records."""
    topic, cluster = OwnTopic(kafka, partitions=2), kafka.cluster
    written: list[int | None] = []
    for library in _LIBRARIES:
        kafka.do(cluster.start_producer, library, transactional_id=library, library=library)
    commit, abort = cluster.commit_transaction, cluster.abort_transaction
    for ends in ((abort, commit), (commit, abort), (abort, commit)):
        for library in _LIBRARIES * 2:  # the two transactions overlap
            written.append(kafka.do(cluster.send, library, topic.name, 0, key=f"key-{len(written)}").offset)
        for library, end in zip(_LIBRARIES, ends, strict=True):
            kafka.do(cluster.send, library, topic.name, 1, key=f"{library}-{len(written)}")
            kafka.do(end, library)
    kafka.do(cluster.read, topic.name)
    offsets = [offset for offset in written if offset is not None]
    kafka.reached("an offset for each record", offsets == written)
    for offset in offsets:
        topic.read(offset, offsets[-1] + 1, isolation_level=READ_COMMITTED)
    topic.read(0, offsets[-1] + 1, isolation_level=READ_COMMITTED, limit=1)
    kafka.expect("skipped-record", "what read_uncommitted gets", topic.read(0, offsets[-1] + 1), offsets)


@fixed_test("transactions", ListOffsets=2)
def open_transaction(kafka: BrokerProbe) -> None:
    """An open transaction holds the last stable offset, and read_committed gets nothing from there on until it ends."""
    topic, cluster = OwnTopic(kafka), kafka.cluster
    topic.write(1)
    # The transaction outlasts the wait for its record. Otherwise its timeout would excuse a broker that hides it.
    version = kafka.session.admin.transaction_version
    producer = kafka.session.start_transactional(
        "shop", "payments", "java", version, transaction_timeout_ms=2 * SETTLING_MS * kafka.time_scale
    )
    kafka.reach("the start of the producer", lambda: producer.started.ok)
    timeout_ms = producer.node.transaction_timeout_ms // kafka.time_scale
    kafka.timeouts["the transaction"] = Timeout(kafka.session.now_ms() + timeout_ms)
    first = kafka.do(cluster.send, "shop", topic.name, key="open").offset
    kafka.reached("an offset for the record", first is not None)
    last_ms = wall_ms() + 1000
    end = topic.write([topic.record()._replace(timestamp_ms=last_ms)]).base_offset + 1
    topic.read(0, end)
    fetched = topic.fetch_records(0, isolation_level=READ_COMMITTED)
    kafka.expect("forbidden-record", "what read_committed gets", topic.consume(fetched, 0, READ_COMMITTED), [0])
    while_open = f"of {topic.name}-0 while record 2 at offset {first} was in an open transaction"
    stable = fetched.last_stable_offset
    kafka.check("wrong-offset", 0 < stable <= first, f"a fetch got the last stable offset {stable} {while_open}")
    stable = topic.list_offset(LATEST, isolation_level=READ_COMMITTED).offset
    kafka.check(
        "wrong-offset", 0 < stable <= first, f"ListOffsets with read_committed got the end {stable} {while_open}"
    )
    found = topic.list_offset(last_ms, isolation_level=READ_COMMITTED).offset
    kafka.check("wrong-lookup", found <= first, f"a search by time with read_committed got offset {found} {while_open}")
    kafka.expect("wrong-offset", "the latest offset with read_uncommitted", topic.list_offset(LATEST).offset, end)
    kafka.do(cluster.commit_transaction, "shop")


@fixed_test("transactions")
def producer_fencing(kafka: BrokerProbe) -> None:
    """A new producer with a transactional id aborts the open transaction. The old one can neither write nor commit."""
    topic, cluster = OwnTopic(kafka), kafka.cluster
    for library in _LIBRARIES:
        for action in ("writes", "commits"):
            old, new, options = f"{library}-{action}", library, {"transactional_id": library, "library": library}
            kafka.do(cluster.start_producer, old, **options)
            kafka.do(cluster.send, old, topic.name, key=old)
            kafka.do(cluster.start_producer, new, **options)
            if action == "writes":
                cluster.send(old, topic.name, key=old, timeout_ms=LIMIT_MS)
            cluster.commit_transaction(old, timeout_ms=LIMIT_MS)
            kafka.do(cluster.send, new, topic.name, key=old)
            kafka.do(cluster.commit_transaction, new)
    kafka.reached("a send of a replaced producer", kafka.has_tested("zombie-write"))


@fixed_test("transactions", is_long=True)
def transaction_timeout(kafka: BrokerProbe) -> None:
    """The coordinator aborts the transaction of a dead producer after its timeout, so that consumers can go on."""
    topic, session = OwnTopic(kafka), kafka.session
    producer = session.start_transactional(
        "shop", "payments", "java", 1, transaction_timeout_ms=5000 * kafka.time_scale
    )
    kafka.reach("the start of the producer", lambda: producer.started.ok)
    kafka.do(kafka.cluster.send, "shop", topic.name, key="open")
    producer.kill()
    later = topic.write(1).base_offset
    has_ended = kafka.settled(
        lambda: topic.fetch(later, isolation_level=READ_COMMITTED).last_stable_offset > later, wanted=True
    )
    kafka.check(
        "unconverged", has_ended, f"{topic.name}-0 is not read to its end: a transaction is still open at offset 0"
    )


@fixed_test("groups", "transactions", "offsets in transactions")
def exactly_once(kafka: BrokerProbe) -> None:
    """Offsets in a transaction are pending until it ends, and count only if it commits. Each input gets one output."""
    inputs, outputs, cluster = OwnTopic(kafka), OwnTopic(kafka, "events"), kafka.cluster
    inputs.write(4)
    kafka.do(cluster.start_consumer, "member-1", "billing", [inputs.name])
    for library in _LIBRARIES:
        kafka.do(cluster.start_producer, library, transactional_id=library, library=library)
        for end in (cluster.abort_transaction, cluster.commit_transaction):
            polled = kafka.do(cluster.transform, "member-1", library, outputs.name, max_records=2)
            kafka.reached("a poll with records", polled)
            cluster.committed("billing", inputs.name, timeout_ms=0)
            kafka.do(end, library)
            kafka.do(cluster.committed, "billing", inputs.name)
    kafka.reached("a fetch of a pending offset", kafka.has_tested("unstable-offset"))
