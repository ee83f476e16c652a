"""The file of known failures. Each line has the name of a guarantee, and perhaps a text that the finding must contain.

Lines that begin with `#` are comments.
"""

from __future__ import annotations

from typing import NamedTuple

from tautolog.testing.stateful.model.late_requests import FLAW_NAME
from tautolog.testing.stateful.model.violations import GUARANTEES


class KnownFailure(NamedTuple):
    """One line of the file."""

    kind: str
    text: str = ""

    def matches(self, kind: str, finding: str) -> bool:
        """Whether a finding of this kind is the known one."""
        return kind == self.kind and self.text in finding

    def __str__(self) -> str:
        return f"{self.kind} {self.text}".strip()


def parse(content: str) -> list[KnownFailure]:
    r"""The known failures in a file. Raises `ValueError`.

    >>> [str(known) for known in parse("# markers\nwrong-response  the checksum\n\nlost-record")]
    ['wrong-response the checksum', 'lost-record']
    """
    known = []
    for number, line in enumerate(content.splitlines(), 1):
        if line.strip() and not line.lstrip().startswith("#"):
            kind, *text = line.strip().split(maxsplit=1)
            if (kind := kind.removesuffix(":")) not in {*GUARANTEES, FLAW_NAME}:
                raise ValueError(f"line {number}: there is no guarantee {kind!r}; choose from {', '.join(GUARANTEES)}")
            known.append(KnownFailure(kind, *text))
    return known
