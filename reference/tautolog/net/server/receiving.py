"""The receive buffer of one connection.

The memory depends on the received bytes, not on the announced size of a frame. A connection that waits for its next request reads
into a buffer that all connections of a listener share, and serves complete frames from there. Only an incomplete frame is copied to
a separate buffer, which doubles its size when it is full.
"""

from __future__ import annotations

from collections.abc import Iterator
from struct import Struct

from tautolog.core.runtime.limits import SHIPPED, NodeLimits
from tautolog.protocol.frames import SIZE_BYTES, frame_size

_size = Struct(">i").unpack_from


class ReceiveBuffer:
    """The bytes from `begin` to `end` in `data`, which is the shared buffer or an own buffer of the connection.

    After each read, and before another connection reads, the caller takes the `frames` and then calls `settle`.
    """

    __slots__ = ("_least_bytes", "_shared", "begin", "data", "end", "large", "served")

    def __init__(self, shared: memoryview, limits: NodeLimits = SHIPPED) -> None:
        self._least_bytes = limits.least_buffer_bytes
        self._shared = shared
        self.data = shared
        self.begin = self.end = 0
        self.large = 0
        """The size of the own buffer if it is larger than the shared one, and otherwise 0."""
        self.served = 0
        """The position after the frame that is being served. The caller moves it if it serves the next frames, too."""

    def room(self) -> memoryview:
        """Return the buffer for the next bytes. The caller adds their number to `end`."""
        if not self.end:
            return self.data
        if self.end == len(self.data):
            self._make_room()
        return self.data[self.end :]

    def frames(self, limit: int) -> Iterator[memoryview]:
        """Yield the complete frames without their sizes. A frame is removed from the buffer when the caller requests the next one.

        Raises `ProtocolError` if a size is negative or above `limit`.
        """
        data, begin, end = self.data, self.begin, self.end
        while end - begin >= SIZE_BYTES:
            size: int = _size(data, begin)[0]
            if not 0 <= size <= limit:
                frame_size(data, begin, limit)  # raises, and says why
            stop = begin + SIZE_BYTES + size
            if stop > end:
                return
            self.served = stop
            yield data[begin + SIZE_BYTES : stop]
            self.begin = begin = self.served

    def settle(self, *, crowded: bool = False) -> None:
        """Keep the incomplete frame, and release memory that is not needed.

        A peer that has filled the shared buffer gets a large one, because each read has a fixed cost. While the large buffers are
        `crowded`, it must ask for one first (`outgrown`).
        """
        if self.begin == self.end:
            self.begin = self.end = 0
            if len(self.data) < len(self._shared):
                self.data = self._shared
        elif self.data is self._shared:
            size = min(2 * self.end, len(self._shared)) if crowded else 2 * self.end
            self._move(max(self._least_bytes, size))
        elif self.begin > len(self.data) // 2:
            self._move_down()

    def release(self) -> None:
        """Drop the received bytes, and release the own buffer."""
        self.data = self._shared
        self.begin = self.end = self.large = 0

    def shrink(self) -> None:
        """Give up a large buffer that would be kept for the next large frame."""
        if self.begin == self.end:
            self.release()
        elif self.large > 2 * (self.end - self.begin):
            self._move(max(self._least_bytes, 2 * (self.end - self.begin)))

    def outgrown(self, margin: int) -> int:
        """Return the size of the first frame if the next `margin` bytes of it need a new large buffer, and otherwise 0."""
        size = len(self.data)
        if 2 * size <= len(self._shared) or size - (self.end - self.begin) >= margin:
            return 0
        wanted = SIZE_BYTES + int(_size(self.data, self.begin)[0])
        return wanted if wanted > size else 0

    def grow(self) -> None:
        """Move the bytes to a buffer of twice the size, or of exactly the size of the frame if that is smaller.

        With the exact size, the next large frame begins in an empty buffer, and needs no copy.
        """
        wanted = SIZE_BYTES + int(_size(self.data, self.begin)[0])
        size = 2 * len(self.data)
        self._move(wanted if len(self.data) < wanted < size else size)

    def _make_room(self) -> None:
        """Make room in a full buffer: move the bytes to its beginning, or into a larger buffer if they fill all of it."""
        if self.begin:
            self._move_down()
        else:
            self.grow()

    def _move(self, size: int) -> None:
        """Copy the bytes to a new buffer."""
        old, self.data = self.data, memoryview(bytearray(size))
        left = self.end - self.begin
        self.data[:left] = old[self.begin : self.end]
        self.begin, self.end, self.large = 0, left, size if size > len(self._shared) else 0

    def _move_down(self) -> None:
        left = self.end - self.begin
        self.data[:left] = self.data[self.begin : self.end]
        self.begin, self.end = 0, left
