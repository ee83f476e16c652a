"""The one error of this package."""

from __future__ import annotations


class UnreadableError(ValueError):
    """Input that cannot be read. The message is one sentence that names the place and the cause.

    >>> print(UnreadableError("a.json", "the line is too long", 3))
    a.json, line 3: the line is too long
    """

    def __init__(self, name: str, cause: str, line: int = 0) -> None:
        """`name` is empty, and `line` is 0, where it is unknown."""
        super().__init__(name, cause, line)
        self.name = name
        self.cause = cause
        self.line = line

    @property
    def os_error(self) -> OSError | None:
        """The error of the system, if the file could not be opened or read. None if the content is at fault."""
        return self.__cause__ if isinstance(self.__cause__, OSError) and self.__cause__.errno else None

    def __str__(self) -> str:
        """Return the place and the cause."""
        place = ", ".join(part for part in (self.name, f"line {self.line}" if self.line else "") if part)
        return f"{place}: {self.cause}" if place else self.cause


def size_text(size: int) -> str:
    """Write a limit as the docs do.

    >>> size_text(64 << 20), size_text(1000)
    ('64 MiB', '1,000 bytes')
    """
    for unit, shift in (("GiB", 30), ("MiB", 20)):
        if size % (1 << shift) == 0:
            return f"{size >> shift} {unit}"
    return f"{size:,} bytes"
