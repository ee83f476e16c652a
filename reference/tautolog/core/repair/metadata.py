"""Checks the metadata log and its snapshot, and repairs them without another node: the applied metadata is in memory.

A new snapshot replaces a damaged one. It also replaces damaged records, whose segment is then deleted. That must happen while the node
runs, because a start takes a damaged batch for a loss (`quorum/losses.py`), and refuses a damaged snapshot.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from tautolog.common.steps import Steps, restarting
from tautolog.core.log.corruption.survey import check_cost, surveying
from tautolog.core.quorum.quorum import Quorum
from tautolog.core.quorum.snapshots import SnapshotId
from tautolog.core.runtime.node import METADATA_FOLDER
from tautolog.core.runtime.ports import StorageError
from tautolog.core.runtime.problems import OwnProblem
from tautolog.core.runtime.runtime import Runtime
from tautolog.protocol.records.batch import batches, check
from tautolog.protocol.records.errors import RecordsError

AGAIN_MS: Final = 1000
ADVICE: Final = (
    "Check the disk. If this persists while another voter is intact, "
    f"stop this node, move only the folder {METADATA_FOLDER} out of its data directory, and start it again."
)
SOLE_VOTER_ADVICE: Final = (
    "Check the disk and its free space. Keep this node running, because it repairs the files from its memory, "
    "and no other voter has the metadata. If this persists, back up the topics before you stop it."
)
_PIECE: Final = 1 << 20


class MetadataRepair:
    """The check and the repair of the files of `quorum`."""

    def __init__(self, runtime: Runtime, quorum: Quorum) -> None:
        self._runtime = runtime
        self._quorum = quorum
        self._files = quorum.log.files
        self._bad_snapshot: SnapshotId | None = None
        self._problem = ""
        self._soon = False
        quorum.log.watch.suspected = lambda _: self._check_soon(0)
        runtime.problems.watch(self._problems)

    def _problems(self) -> Iterator[OwnProblem]:
        if self._problem:
            advice = SOLE_VOTER_ADVICE if self._quorum.is_voter and len(self._quorum.voters) == 1 else ADVICE
            yield OwnProblem("damaged-segment", f"has damaged metadata: {self._problem}", advice)

    def _check_soon(self, delay_ms: int) -> None:
        def checking() -> Steps[None]:
            try:
                yield from self.checking()
            finally:
                self._soon = False
            if self._problem:
                self._check_soon(AGAIN_MS)

        def start() -> None:
            self._runtime.slices.start("the check of the metadata", checking())

        if not self._soon:
            self._soon = True
            self._runtime.after(delay_ms, start)

    def checking(self) -> Steps[int]:
        """Check all files, begin their repair if necessary, and return their size."""
        log = self._quorum.log
        try:
            yield from restarting(self._checking_log, lambda: self._files.version)
        except StorageError as error:
            self._runtime.report("warning", f"the metadata log was not checked: {error}; check the disk")
        self._files.integrity.suspicions.clear()
        snapshot = log.snapshot
        intact = not snapshot.offset or (yield from self._is_intact(snapshot)) or (yield from self._is_intact(snapshot))
        self._bad_snapshot = None if intact or snapshot != log.snapshot else snapshot
        damages = self._files.integrity.damages
        problem = str(damages[0]) if damages else "" if self._bad_snapshot is None else snapshot.path
        if problem and not self._problem:
            self._runtime.report("error", f"the metadata is damaged: {problem}; see `tautolog cluster health`")
        elif self._problem and not problem:
            self._runtime.report("warning", f"the metadata is repaired: {self._problem}")
        self._problem = problem
        if problem:
            self._check_soon(AGAIN_MS)
            self._repair()
        return self._files.size_bytes + log.snapshot_bytes

    def _checking_log(self) -> Steps[None]:
        """A start reads the first segment from its beginning, so damage below the start of the log counts, too."""
        files = self._files
        offset, end = files.segments[0].base_offset if files.segments else files.end_offset, files.end_offset
        while offset < end:
            offset = (yield from surveying(files.integrity, offset, _PIECE)).next_offset

    def _is_intact(self, snapshot: SnapshotId) -> Steps[bool]:
        storage, complete = self._runtime.storage, False
        try:
            data = storage.read(snapshot.path, 0, storage.size(snapshot.path))
            for batch in batches(data):
                if not check(data, batch.position, batch):
                    return False
                complete = batch.is_control and batch.position > 0  # the footer
                yield check_cost(batch.size)
        except (StorageError, RecordsError):
            return False
        return complete

    def _repair(self) -> None:
        files = self._files
        try:
            if any(not damage.segment.complete for damage in files.integrity.damages):
                files.local.roll(self._runtime.now)
            files.retention.drop_segments_below_start()
        except StorageError as error:
            self._runtime.report("warning", f"the metadata is not repaired yet: {error}; check the disk")
        if files.integrity.damages or self._bad_snapshot is not None:
            self._quorum.write_snapshot_now()
