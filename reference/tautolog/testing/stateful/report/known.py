"""The file of known failures. Each line has the name of a guarantee, and perhaps a text that the finding must contain.

A `#` at the beginning of a line or after a space begins a comment.
"""

from __future__ import annotations

import re
from collections.abc import Collection
from typing import Final, NamedTuple

from tautolog.testing.stateful.model.late_requests import FLAW_NAME
from tautolog.testing.stateful.model.violations import GUARANTEES

_NAMES: Final = re.compile(
    r"background-[\w-]+|\b(?:orders|events|billing|member-\d|transactional-\d|idempotent|plain|reader|admin)\b[\d-]*"
    r"| on broker \d+| from broker(?: \d+)?"
)
"""The topics, groups, clients and brokers in the findings of the search."""
_CAUSE: Final = re.compile(r"(?:^|; )after ([\w-]+)(?:,.*)?$")


class KnownFailure(NamedTuple):
    """One line of the file."""

    kind: str
    text: str = ""

    def matches(self, kind: str, finding: str) -> bool:
        """Whether a finding of this kind is the known one."""
        return kind == self.kind and self.text in finding

    def matches_in_test(self, kind: str, finding: str, known_kinds: Collection[str]) -> bool:
        """The same for a fixed test, which has other names, and can show a known consequence without its cause."""
        text = _CAUSE.sub(lambda cause: "" if cause[1] in known_kinds else cause[0], self.text)
        return kind == self.kind and re.search(".*".join(map(re.escape, _NAMES.split(text))), finding) is not None

    def __str__(self) -> str:
        return f"{self.kind} {self.text}".strip()


def parse(content: str) -> list[KnownFailure]:
    r"""The known failures in a file. Raises `ValueError`.

    >>> [str(known) for known in parse("# markers\nwrong-response  the checksum\n\nlost-record  # bug 7")]
    ['wrong-response the checksum', 'lost-record']
    """
    known = []
    for number, line in enumerate(content.splitlines(), 1):
        if entry := re.sub(r"(^|\s)#.*", "", line).strip():
            kind, *text = entry.split(maxsplit=1)
            if (kind := kind.removesuffix(":")) not in {*GUARANTEES, FLAW_NAME}:
                raise ValueError(f"line {number}: there is no guarantee {kind!r}; choose from {', '.join(GUARANTEES)}")
            known.append(KnownFailure(kind, *text))
    return known
