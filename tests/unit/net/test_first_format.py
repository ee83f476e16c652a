"""The broker can open a data directory of the first version. Its folder names had no topic ids.

That version wrote `tests/fixtures/first-format`: 20 orders, a clean stop, ten more orders and `kill -9`.
"""

import shutil
from pathlib import Path

import pytest

from support.broker.whole_broker import WholeBroker
from support.storage.cached_files import cached_files
from tautolog.protocol.messages.offset_fetch import OffsetFetchRequest, OffsetFetchRequestTopic
from tautolog.protocol.records.batch import parse
from tautolog.protocol.records.record import build

FIXTURE = Path(__file__).parents[2] / "fixtures" / "first-format"


@pytest.fixture
def storage(tmp_path):
    shutil.copytree(FIXTURE, tmp_path / "data")
    made = cached_files(tmp_path / "data")
    yield made
    made.close()


def values(broker, topic, index):
    return [record.value for record in broker.broker.replicas.get(topic, index).log.reader.records(0)]


def test_all_records_are_read(storage):
    broker = WholeBroker(storage)
    for _ in range(2):
        assert [values(broker, "orders", index) for index in (0, 1)] == [
            [b"order %d" % number for number in range(index, 30, 2)] for index in (0, 1)
        ]
        assert values(broker, "names", 0) == [b"name %d" % number for number in range(30)]
        assert broker.broker.replicas.get("names", 0).log.config.compacts
        wanted = OffsetFetchRequest(group_id="billing", topics=[OffsetFetchRequestTopic("orders", [0])])
        answer = broker.ask(wanted, 5)
        assert answer.topics[0].partitions[0].committed_offset == 7
        assert [report for report in broker.reports if "topic" in report or "offset" in report] == []
        broker.restart()


def test_folders_are_renamed_with_topic_ids(storage):
    before = storage.list("")
    ids = {topic.name: topic.topic_id for topic in WholeBroker(storage).broker.metadata.image.topics.values()}
    after = [name for name in storage.list("") if name.endswith("/")]
    assert [name.partition("@")[0].rstrip("/") for name in after] == [name.rstrip("/") for name in before]
    assert len({name.partition("@")[2] for name in after if name.startswith("orders")}) == 1
    assert set(ids) == {"__consumer_offsets", "names", "orders"}


def test_duplicate_of_the_last_batch_is_recognised(storage):
    """The killed broker wrote its last batch after its last checkpoint. The new broker recognises a duplicate of it."""
    log = WholeBroker(storage).broker.replicas.get("orders", 0).log
    *_, last = (batch for batch, _ in log.reader.batches(0))
    again = parse(
        build(
            [(b"k", b"v")] * last.record_count,
            producer_id=last.producer_id,
            producer_epoch=last.producer_epoch,
            base_sequence=last.base_sequence,
        )
    )
    assert log.producers.check(again).base_offset == last.base_offset
