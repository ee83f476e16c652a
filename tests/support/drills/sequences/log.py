"""The drill of the log sequences: a crash follows a crash, a power cut meets several unsynced segments, and the cleaner comes twice."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from support.drills.storage.drill import fail
from support.drills.storage.log import LogDrill
from tautolog.common.steps import finish
from tautolog.core.log.recovery import replay_producers
from tautolog.sim import probes
from tautolog.sim.choices import Stream
from tautolog.sim.guarantees import Guarantee


class LogSequences(LogDrill):
    """The disk refuses nothing, because that would break most sequences."""

    def __init__(self, stream: Stream) -> None:
        self._sequence = stream.pick([self._crash_twice, self._lose_segments, self._clean_twice, self._cut_both_ends])
        super().__init__(stream)
        self._faults_ppm = 0
        self._config = self._config._replace(
            cleanup_policy=("compact",) if self._sequence == self._clean_twice else ("delete",),
            segment_bytes=300,
            retention_bytes=400,
            delete_retention_ms=200,
            producer_id_expiration_ms=10**9,
        )
        if self._sequence == self._cut_both_ends:
            self._writers = [1, 2]

    def begin(self) -> Mapping[Callable[[], None], int]:
        """See `StorageDrill.begin`."""
        super().begin()
        return {self._sequence: 1}

    def _do_all(self, *actions: Callable[[], None]) -> None:
        for action in actions:
            self.do(action)

    def _crash_twice(self) -> None:
        self._do_all(self._append, self._kill, self._settle, self._sync, self._power_cut, self._commit, self._retain)

    def _lose_segments(self) -> None:
        self._do_all(self._append, self._sync, self._append, self._append, self._power_cut)

    def _clean_twice(self) -> None:
        self._do_all(self._append, self._catch_up, self._clean, self._clean)

    def _cut_both_ends(self) -> None:
        self._do_all(self._append, self._append, self._replay, self._delete, self._truncate, self._settle)

    def _replay(self) -> None:
        """A truncation and a deletion use the producers below an offset, which may be inside a batch or behind a gap."""
        log = self._log
        for offset in range(log.start_offset, log.end_offset)[-4:]:
            states = finish(replay_producers(self.disk, log.folder, log.segments, offset, probes.checkpoint_of(log)))
            for batch in (batch for known in states.producers.values() for batch in known.batches):
                if batch.last_offset >= offset:
                    fail(f"the producers below offset {offset} remember {batch}", Guarantee.IDEMPOTENCE)
