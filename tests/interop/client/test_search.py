"""The pages of a search have each matching record exactly once."""

import random

import pytest

from support.observed import write
from support.served import wait_for
from support.sizes import sweep
from support.wire.raw_client import RawClient
from tautolog.client.cluster import Cluster
from tautolog.client.link import connect
from tautolog.client.positions import Position
from tautolog.client.reading import search
from tautolog.protocol.records.record import Record


@pytest.fixture(scope="session")
def served(serve_session):
    return serve_session({"log.retention.ms": "-1"})  # the records have times in 1970


@pytest.fixture(scope="module")
def link(served):
    with connect(Cluster(served.bootstrap, {}), 60_000) as opened:
        yield opened


@pytest.fixture(scope="module")
def written(served):
    """Time, partition, offset and key of the records in a topic with ordered times, and in one with random times."""
    chance, found = random.Random(1), {}
    with RawClient(served.address) as client:
        for topic in ("ordered", "random"):
            client.create(topic, 4)
            rows, ends = found.setdefault(topic, []), [0, 0, 0]
            for _ in range(25):
                partition, batch = chance.randrange(3), []
                for _ in range(chance.choice([1, 3, 10, 60])):
                    time, key = len(rows) if topic == "ordered" else chance.randrange(99), b"%d" % chance.randrange(5)
                    batch.append(Record(0, time, key, b"v"))
                    rows.append((time, partition, ends[partition], key))
                    ends[partition] += 1
                write(client, topic, batch, partition)
    return found


def everything(link, query, seconds=1000):
    while query.left != {}:
        page = search.Search(link, query).page(seconds)
        assert len(page.records) <= search.PAGE
        yield from ((one.timestamp, one.partition, one.offset, one.key) for one in page.records)
        query = query._replace(left=page.left)


@sweep()
@pytest.mark.parametrize("topic", ["ordered", "random"])
@pytest.mark.parametrize("start", ["earliest", "latest"])
@pytest.mark.parametrize(("key", "seconds", "size"), [(b"", 1000, 9999), (b"3", 1000, 200), (b"", 0, 200)])
def test_each_record_is_found_once(link, written, monkeypatch, topic, start, key, seconds, size):
    monkeypatch.setattr(search, "PARTITION_BYTES", size)
    found = list(everything(link, search.Query(topic, Position(start), key=key), seconds))
    assert sorted(found) == sorted(row for row in written[topic] if key in row[3])
    if topic == "ordered" and seconds:
        assert found == sorted(found, reverse=start == "latest")


def test_search_starts_at_a_time_or_an_offset(link, written):
    rows = written["ordered"]
    assert list(everything(link, search.Query("ordered", Position("time", len(rows) - 5)))) == rows[-5:]
    assert (
        list(everything(link, search.Query("ordered", Position("offset", 7), 1))) == [r for r in rows if r[1] == 1][7:]
    )


def test_open_transaction_is_a_problem_of_the_search(link, served):
    with RawClient(served.address) as client:
        client.create("open")
    with link.cluster.producer(transactional_id="open") as producer:
        producer.init_transactions()
        producer.begin_transaction()
        producer.send("open", b"v").get()
        page = search.Search(link, search.Query("open")).page()
        assert (page.records, page.problems) == ([], ["an open transaction hides partition 0 from offset 0 on"])
        producer.commit_transaction()
    wait_for(lambda: not search.Search(link, search.Query("open")).page().problems)


def test_aborted_records_are_not_found(link, served):
    with RawClient(served.address) as client:
        client.create("aborted")
    with link.cluster.producer(transactional_id="search", compression_type="gzip") as producer:
        producer.init_transactions()
        for key in (b"no", b"yes", b"no"):
            producer.begin_transaction()
            producer.send("aborted", bytes(500), key).get()
            (producer.commit_transaction if key == b"yes" else producer.abort_transaction)()
    assert [row[3] for row in everything(link, search.Query("aborted"))] == [b"yes"]
