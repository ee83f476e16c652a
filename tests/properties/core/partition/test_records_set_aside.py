"""Records that are set aside, in each relation to their log.

* An entry goes only when its log has the same batches, committed and durable, or has had them before retention or the cleaner.
* It is an error, unless a replica in sync has seen only clean elections since. A finding survives a restart and the loss of its evidence.
* The problems name each entry. An operator reads each intact batch once, and a discarded entry leaves no file.
"""

from typing import NamedTuple

import pytest

from support.broker.runtime import FakeRuntime
from tautolog.core.configs import effective
from tautolog.core.log.corruption import aside
from tautolog.core.log.segments.scan import PIECE
from tautolog.core.log.segments.segment import LOG, file_name
from tautolog.core.metadata.doubts import NO_DOUBTS, DoubtfulElection, Doubts
from tautolog.core.metadata.image import PartitionImage
from tautolog.core.metadata.records import TopicRecord
from tautolog.core.partition.losses.set_aside_store import LOOK_MS, SetAsideStore
from tautolog.core.partition.partition import Partition
from tautolog.core.partition.storage.folders import Folders, folder_of
from tautolog.core.runtime.problems import SEVERITIES
from tautolog.protocol.records.record import build
from tautolog.sim.choices import SeededStream

TOPIC_ID = bytes(range(16))
ELECTION = DoubtfulElection(8, 1, 2)
PASSED_OVER = Doubts(elections=[ELECTION])


class Case(NamedTuple):
    """A word is the batch at one offset: its epoch and its value. `-` is none, and `!` is damaged. The entry has the offsets 1 and 2."""

    result: str
    twist: str = ""
    log: str = "1a 1a 1a 2a"
    entry: str = "- 1a 1a"
    start: int = 0
    committed: int = 4
    doubts: Doubts = NO_DOUBTS


CASES = (
    Case("gone", committed=3),
    Case("gone", "differs", entry="1b 1a 1a", doubts=PASSED_OVER),
    Case("gone", start=3),
    Case("gone", start=2, doubts=PASSED_OVER),
    Case("gone", log="1a 1a 1a 1a", start=3, doubts=PASSED_OVER),
    Case("gone", start=3, doubts=Doubts(unclean=ELECTION._replace(end_offset=3))),
    Case("gone", "compacted", log="1a - 1b 2a"),
    Case("warning", entry="- 1b 1a"),
    Case("warning", entry="- 1a 1b"),
    Case("warning", log="1a - 1a 2a", start=1),
    Case("warning", "compacted", log="1a 1a 2a 2a"),
    Case("warning", "replaced during the sync"),
    Case("warning", "later", committed=2),
    Case("error", "cutting"),
    Case("error", "out of sync", entry="- 1a 1b"),
    Case("error", "other topic"),
    Case("error", "no description"),
    Case("error", "alone", start=3),
    Case("error", "differs", start=3),
    Case("error", start=3, doubts=PASSED_OVER),
    Case("error", start=3, doubts=Doubts(unclean=ELECTION)),
    Case("error", log="1a 1a 1a 1a", start=3, committed=3, doubts=PASSED_OVER),
    Case("error", "compacted", log="1a 1a 2a 2a", doubts=PASSED_OVER),
    Case("error", entry="- 9a 9a", start=3),
    Case("error", entry="- 1! 1!"),
)


def batches(words):
    found = []
    for offset, word in enumerate(words.split()):
        if word != "-":
            found.append(build([(None, word[1:].encode())], timestamp=1, base_offset=offset, leader_epoch=int(word[0])))
            found[-1][-2] ^= word[1] == "!"
    return b"".join(found)


class Broker(FakeRuntime):
    """Broker 1, with one partition and one entry, which is in `folder`."""

    def __init__(self, case):
        super().__init__(SeededStream(0, "broker"), {}, lazy=True)
        self.metadata.image.apply(TopicRecord("events", TOPIC_ID))
        config = effective.log_config(
            self.config, {"cleanup.policy": "compact" if case.twist == "compacted" else "delete"}
        )
        log = self.open_log(folder_of("event", TOPIC_ID, 0), config)
        topic_id = bytes(16) if case.twist == "other topic" else TOPIC_ID
        self.partition = partition = Partition("events", topic_id, 0, log, node_id=1, report=self.report)
        self.records = SetAsideStore(self, self.metadata, Folders(self), {("events", 0): partition})
        replicas = [1] if case.twist == "alone" else [2, 1]
        isr = [2] if case.twist == "out of sync" else replicas
        partition.update(PartitionImage(replicas, isr, 2, 8, 0, doubts=case.doubts), self.now, frozenset())
        partition.append_fetched(batches(case.log), self.now)
        log.local.high_watermark, partition.truncating = case.committed, case.twist == "cutting"
        log.retention.delete_before(case.start)
        self.folder = folder = aside.new_folder(self.storage, log.folder, 1)  # the name of its topic is shortened
        if case.twist != "no description":
            aside.describe(self.storage, folder, 1, 3, aside.Reason("they were cut", differs=case.twist == "differs"))
        self.storage.append(file_name(folder, 1, LOG), batches(case.entry))

    def state(self):
        """After some time: the severity of the problem that names the entry, or "gone"."""
        self.run(3 * LOOK_MS)
        named = [SEVERITIES[one.kind] for one in self.problems.now() if ("events", 0) in one.partitions]
        assert bool(named) == bool(self.storage.list(self.folder))
        return named[0] if named else "gone"


@pytest.mark.parametrize("unreadable", [f"*/{aside.DESCRIPTION}", f"*-aside*{LOG}"])
@pytest.mark.parametrize("case", CASES, ids=lambda case: f"{case.result}: {case.twist or case.entry}")
def test_entry_goes_only_when_its_log_has_had_the_same_batches(case, unreadable):
    broker = Broker(case)
    partition, broker.sync_ms = broker.partition, LOOK_MS // 2
    broker.storage.fail("read", unreadable)
    broker.records.start([broker.folder])
    broker.run(LOOK_MS + 100)
    assert broker.storage.list(broker.folder), "it is gone before its copy is durable"
    if case.twist == "replaced during the sync":
        partition.log.truncate(2)
        partition.append_fetched(batches("- - 2b 2b"), broker.now)
        partition.log.local.high_watermark = 4
    assert broker.state() == case.result

    partition.truncating, partition.log.local.high_watermark = False, 4
    result = "gone" if case.twist in {"later", "cutting"} else case.result
    assert broker.state() == result

    if result == "warning":  # retention removes what has shown the difference
        partition.log.retention.delete_before(3)
    broker.records.entries.clear()
    broker.records.start([broker.folder])
    assert broker.state() == result, "after a restart"


def test_operator_reads_each_intact_batch_once_and_discards_all_files():
    broker, long = Broker(Case("error")), f"1{'a' * PIECE}"
    broker.records.start([broker.folder])
    broker.storage.append(file_name(broker.folder, 3, LOG), batches(f"- - - {long} 1a 1! 1b"))
    broker.run(10)
    entry = broker.records.entries[broker.folder]
    pieces = [broker.records.read(entry, 0, 0)]
    while pieces[-1].file >= 0 and len(pieces) < 10:
        pieces.append(broker.records.read(entry, *pieces[-1][1:3]))
    assert b"".join(one.records for one in pieces) == batches(f"- 1a 1a {long} 1a - 1b")
    assert any(one.damaged for one in pieces)
    broker.records.discard(broker.folder)
    assert broker.storage.list(broker.folder) == []
