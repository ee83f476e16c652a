"""The drill of the records that are set aside: one broker has an entry for each relation between such records and their log.

* An entry goes only when its log has the same batches, committed and durable, or has had them before retention or the cleaner.
* It is an error, unless a replica in sync has seen only clean elections since. A finding survives a restart and the loss of its evidence.
* The problems name each entry. An operator reads each intact batch once, and a discarded entry leaves no file.
"""

from __future__ import annotations

from functools import partial
from typing import Final, NamedTuple

from support.drills.expecting import expect
from support.drills.last_copy.lazy import LazilySynced
from tautolog.core.configs import effective
from tautolog.core.log import aside
from tautolog.core.log.log import Log
from tautolog.core.log.scan import PIECE
from tautolog.core.log.segment import LOG, file_name
from tautolog.core.metadata.doubts import NO_DOUBTS, DoubtfulElection, Doubts
from tautolog.core.metadata.image import PartitionImage
from tautolog.core.metadata.records import RegisterBrokerRecord, TopicRecord
from tautolog.core.partition.aside_records import LOOK_MS, AsideRecords
from tautolog.core.partition.folders import Folders, folder_of
from tautolog.core.partition.partition import Partition
from tautolog.core.runtime.problems import SEVERITIES
from tautolog.protocol.records.record import build
from tautolog.protocol.topic_partition import TopicPartition
from tautolog.sim.choices import Stream
from tautolog.sim.disk import SimDisk
from tautolog.sim.guarantees import Guarantee

_TOPIC_ID: Final = bytes(range(16))
_ELECTION: Final = DoubtfulElection(8, 1, 2)
_PASSED_OVER: Final = Doubts(elections=[_ELECTION])
_same = partial(expect, guarantee=Guarantee.LAST_COPY)


class _Case(NamedTuple):
    """A word is the batch at one offset: its epoch and its value. `-` is none, and `!` is damaged. The entry has the offsets 1 and 2."""

    result: str
    twist: str = ""
    log: str = "1a 1a 1a 2a"
    entry: str = "- 1a 1a"
    start: int = 0
    committed: int = 4
    doubts: Doubts = NO_DOUBTS


_CASES: Final = (
    _Case("gone", committed=3),
    _Case("gone", "differs", entry="1b 1a 1a", doubts=_PASSED_OVER),
    _Case("gone", start=3),
    _Case("gone", start=2, doubts=_PASSED_OVER),
    _Case("gone", log="1a 1a 1a 1a", start=3, doubts=_PASSED_OVER),
    _Case("gone", start=3, doubts=Doubts(unclean=_ELECTION._replace(end_offset=3))),
    _Case("gone", "compacted", log="1a - 1b 2a"),
    _Case("warning", entry="- 1b 1a"),
    _Case("warning", entry="- 1a 1b"),
    _Case("warning", log="1a - 1a 2a", start=1),
    _Case("warning", "compacted", log="1a 1a 2a 2a"),
    _Case("warning", "replaced during the sync"),
    _Case("warning", "later", committed=2),
    _Case("error", "cutting"),
    _Case("error", "out of sync", entry="- 1a 1b"),
    _Case("error", "other topic"),
    _Case("error", "no description"),
    _Case("error", "alone", start=3),
    _Case("error", "differs", start=3),
    _Case("error", start=3, doubts=_PASSED_OVER),
    _Case("error", start=3, doubts=Doubts(unclean=_ELECTION)),
    _Case("error", log="1a 1a 1a 1a", start=3, committed=3, doubts=_PASSED_OVER),
    _Case("error", "compacted", log="1a 1a 2a 2a", doubts=_PASSED_OVER),
    _Case("error", entry="- 9a 9a", start=3),
    _Case("error", entry="- 1! 1!"),
)


def _batches(words: str) -> bytes:
    found = []
    for offset, word in enumerate(words.split()):
        if word != "-":
            found.append(build([(None, word[1:].encode())], timestamp=1, base_offset=offset, leader_epoch=int(word[0])))
            found[-1][-2] ^= word[1] == "!"
    return b"".join(found)


class SetAsideDrill(LazilySynced):
    """One drill. It runs on broker 1."""

    storage: SimDisk

    def __init__(self, stream: Stream) -> None:
        self._unreadable = stream.pick([f"*/{aside.DESCRIPTION}", f"*-aside*{LOG}"])
        super().__init__(stream, {})
        self.metadata.image.apply(TopicRecord("events", _TOPIC_ID))
        self._configs = [effective.log_config(self.config, {"cleanup.policy": one}) for one in ("delete", "compact")]
        self._partitions: dict[TopicPartition, Partition] = {}
        self._cases: dict[str, tuple[_Case, Partition]] = {}
        self._aside = AsideRecords(self, self.metadata, Folders(self), self._partitions)

    def drill(self) -> None:
        """Raises `CheckFailed`."""
        for case in _CASES:
            self._add(case)
        self.sync_ms = LOOK_MS // 2
        self.storage.fail("read", self._unreadable)
        self._aside.start(list(self._cases))
        self.run(LOOK_MS + 100)
        _same("the entries before their copies are durable", len(self._aside.entries), len(_CASES))
        for case, partition in self._cases.values():
            if case.twist == "replaced during the sync":
                partition.log.truncate(2)
                partition.append_fetched(_batches("- - 2b 2b"), self.now)
                partition.log.high_watermark = 4
        self._check()
        for folder, (case, partition) in self._cases.items():
            partition.cutting, partition.log.high_watermark = False, 4
            if case.twist in {"later", "cutting"}:
                self._cases[folder] = case._replace(result="gone"), partition
        self._check()
        self._restart()
        self.metadata.image.apply(RegisterBrokerRecord(2, bytes(16), 1, [], [], None))
        self._aside.found_soon(folder := self._add(_Case("error", "older release", start=3)))
        self._check()
        self._read(folder)
        self._aside.discard(folder)
        _same("the files of a discarded entry", self.storage.list(folder), [])

    def _add(self, case: _Case) -> str:
        index, replicas = len(self._partitions), [1] if case.twist == "alone" else [2, 1]
        log = Log(
            self.storage,
            folder_of("event", _TOPIC_ID, index),
            self._configs[case.twist == "compacted"],
            self.report,
            self.when_durable,
        )
        log.open(self.now)
        topic_id = bytes(16) if case.twist == "other topic" else _TOPIC_ID
        partition = self._partitions["events", index] = Partition(
            "events", topic_id, index, log, node_id=1, report=self.report
        )
        isr = [2] if case.twist == "out of sync" else replicas
        partition.update(PartitionImage(replicas, isr, 2, 8, 0, doubts=case.doubts), self.now, frozenset())
        partition.append_fetched(_batches(case.log), self.now)
        log.high_watermark, partition.cutting = case.committed, case.twist == "cutting"
        log.delete_before(case.start)
        folder = aside.new_folder(self.storage, log.folder, 1)  # the name of its topic is shortened
        if case.twist != "no description":
            aside.describe(self.storage, folder, 1, 3, aside.Reason("they were cut", differs=case.twist == "differs"))
        self.storage.append(file_name(folder, 1, LOG), _batches(case.entry))
        self._cases[folder] = case, partition
        return folder

    def _check(self) -> None:
        self.run(3 * LOOK_MS)
        named = {key: SEVERITIES[one.kind] for one in self.problems.now() for key in one.partitions}
        for folder, (case, partition) in self._cases.items():
            found = named.get(("events", partition.index), "gone"), not self.storage.list(folder)
            if found != (expected := (case.result, case.result == "gone")):
                _same(
                    f"the state of records that are set aside, and whether they are deleted, in {case},",
                    found,
                    expected,
                )

    def _restart(self) -> None:
        """Retention removes what has shown the difference, and the entries are read from the disk again."""
        for case, partition in self._cases.values():
            if case.result == "warning":
                partition.log.delete_before(3)
        self._aside.entries.clear()
        self._aside.start(list(self._cases))
        self._check()

    def _read(self, folder: str) -> None:
        long = f"1{'a' * PIECE}"
        self.storage.append(file_name(folder, 3, LOG), _batches(f"- - - {long} 1a 1! 1b"))
        pieces = [self._aside.read(self._aside.entries[folder], 0, 0)]
        while pieces[-1].file >= 0 and len(pieces) < 10:
            pieces.append(self._aside.read(self._aside.entries[folder], *pieces[-1][1:3]))
        found = (
            b"".join(one.records for one in pieces) == _batches(f"- 1a 1a {long} 1a - 1b"),
            any(one.damaged for one in pieces),
        )
        _same("whether an operator reads each intact batch once, and hears of the damage,", found, (True, True))
