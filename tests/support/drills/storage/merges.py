"""The drill of the merge: one history has each kind of record that a wrong merge would bring back or lose. Random ones rarely do."""

from __future__ import annotations

from typing import Any, Final

from support.drills.storage.replicas import ReplicaDrill
from tautolog.protocol.records.control import ControlType, EndMarker, build_end_marker
from tautolog.protocol.records.record import build
from tautolog.sim.choices import Stream

_BATCHES: Final[tuple[tuple[int, ControlType | tuple[bytes, bytes | None]], ...]] = (
    (1, (b"replaced", b"1")),
    (2, (b"aborted", b"1")),
    (-1, (b"returns", b"1")),
    (-1, (b"deleted", b"1")),
    (1, ControlType.COMMIT),
    (2, ControlType.ABORT),
    (-1, (b"returns", None)),
    (-1, (b"deleted", None)),
    (-1, (b"returns", b"2")),
    (1, (b"replaced", b"2")),
    (2, (b"returns", None)),
    (1, ControlType.COMMIT),
    (2, ControlType.ABORT),
)
"""The producer and the content of the batch at each even offset. The odd ones have keys of their own, so the cleaner keeps them."""
_DAMAGED: Final = ({1}, {5, 16}, {7}, {14}, {8}, {0, 10}, {12, 17}, {2 * len(_BATCHES) + 2})
"""Sets of offsets. A damaged range also covers the removed offsets beside it."""


class MergeDrill(ReplicaDrill):
    """One drill. One replica has removed all that it may, and the other one nothing."""

    def __init__(self, stream: Stream) -> None:
        self._variant = stream.below(4)
        super().__init__(stream)
        self._trouble, self._compacts, self._is_large = "", True, False

    def drill(self) -> None:
        """Raises `CheckFailed`."""
        self._fill()
        self.source, files = self._other, dict(self.disk.files)
        for offsets in _DAMAGED:
            self.disk.files = dict(files)
            self._reopen()
            for path, batch in self._stored():
                if batch.base_offset in offsets:
                    self.disk.rot(path, batch.position + 18)
                    self._own.integrity.suspect(batch.base_offset)
            self._repair([])

    def _fill(self) -> None:
        logs, wall_ms = (self._own, self._other), self.now.wall_ms
        for log in logs:
            log.config = log.config._replace(cleanup_policy=("compact",), segment_bytes=(2000, 500)[self._variant // 2])
        for sequence, (producer_id, content) in enumerate(_BATCHES):
            producer: dict[str, Any] = {"producer_id": producer_id, "producer_epoch": min(producer_id, 0)}
            if isinstance(content, ControlType):
                self._add(build_end_marker(EndMarker(content, 0), timestamp=wall_ms, **producer))
            else:
                self._add(
                    build(
                        [content], timestamp=wall_ms, base_sequence=sequence, transactional=producer_id > 0, **producer
                    )
                )
            self._append_value(b"%d" % sequence, 1)
        self._append_value(b"beside", 1)
        self._append_value(b"before", 1)
        self._add(build([(b"beside", None), (b"stays", b"1")], timestamp=wall_ms))  # its batch outlives the tombstone
        self._append_value(b"last", 1)
        for log in logs:
            log.roll(self.now)
            log.high_watermark = log.end_offset
            log.checkpoint()
        self.run(5)
        for _ in range(4):
            self._clean(logs[self._variant % 2])
