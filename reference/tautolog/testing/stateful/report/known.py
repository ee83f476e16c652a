"""The file of known failures. Each line has the name of a guarantee, and perhaps a text that the finding must contain.

A `#` at the beginning of a line or after a space begins a comment. The lines about fixed tests belong to `expected`.
"""

from __future__ import annotations

import re
from collections.abc import Collection
from typing import Final, NamedTuple

from tautolog.testing.stateful.model.late_requests import FLAW_NAME
from tautolog.testing.stateful.model.violations import GUARANTEES
from tautolog.testing.stateful.report.expected import KEYWORD, without_comment
from tautolog.testing.stateful.report.options import in_options

_DIFFERENCE: Final = "difference"
_NAMES: Final = re.compile(
    r"background-[\w-]+|\b(?:orders|events|billing|member-\d|transactional-\d|idempotent|plain|reader|admin)\b[\d-]*"
    r"| on broker \d+| from broker(?: \d+)?"
)
"""The topics, groups, clients and brokers in the findings of the search."""
_CAUSE: Final = re.compile(r"(?:^|; )after ([\w-]+)(?:,.*)?$")
_FORMER_WORDINGS: Final = {
    r"does not serve this (\w+ v\d+) request: it": r"lacks \1: it advertises it, but",
    r"closes the connection at each try": "closes the connection at each such request",
    r"; to find out whether an older version works, try (ExternalKafka\(.*?\))": r". \1 avoids this version",
}
"""Turns a finding into that of release 0.9, which the lines of that time quote."""


def _wordings(finding: str) -> set[str]:
    """A line may quote a finding as this release or release 0.9 words it, and as the command prints it."""
    former = finding
    for pattern, replacement in _FORMER_WORDINGS.items():
        former = re.sub(pattern, replacement, former)
    if request := re.search(r"(\w+) v(\d+)", former):
        advice = f". ExternalKafka(..., max_versions={{'{request[1]}': {int(request[2]) - 1}}}) avoids this version"
        former = former.replace("; it has served other requests in this version", advice)
    return {finding, former, in_options(finding), in_options(former)}


class KnownFailure(NamedTuple):
    """One line of the file."""

    kind: str
    text: str = ""

    def matches(self, kind: str, finding: str) -> bool:
        """Whether a finding of this kind is the known one."""
        return kind == self.kind and any(self.text in text for text in _wordings(finding))

    def matches_in_test(self, kind: str, finding: str, known_kinds: Collection[str], *, in_any_version: bool) -> bool:
        """The same for a fixed test, which has other names, and can show a known consequence without its cause."""
        text = _CAUSE.sub(lambda cause: "" if cause[1] in known_kinds else cause[0], self.text)
        pattern = ".*".join(map(re.escape, _NAMES.split(text)))
        if in_any_version:
            pattern = re.sub(r"\bv\d+", r"v\\d+", pattern)
        return kind == self.kind and any(re.search(pattern, wording) for wording in _wordings(finding))

    def __str__(self) -> str:
        return f"{self.kind} {self.text}".strip()


def differences(content: str) -> list[str]:
    r"""The texts of the lines about `--compare`, each a part of the name of a difference. Raises `ValueError`.

    >>> differences("lost-record\ndifference Fetch session_id  # bug 7")
    ['Fetch session_id']
    """
    texts = []
    for number, line in enumerate(content.splitlines(), 1):
        words = without_comment(line).split()
        if words == [_DIFFERENCE]:
            raise ValueError(f"line {number}: write '{_DIFFERENCE} NAME', with a name that --compare has printed")
        if words[:1] == [_DIFFERENCE]:
            texts.append(" ".join(words[1:]))
    return texts


def parse(content: str) -> list[KnownFailure]:
    r"""The known failures in a file. Raises `ValueError`.

    >>> [str(known) for known in parse("# markers\nwrong-response  the checksum\n\nlost-record  # bug 7")]
    ['wrong-response the checksum', 'lost-record']
    """
    known = []
    for number, line in enumerate(content.splitlines(), 1):
        if (entry := without_comment(line).strip()) and entry.split()[0] not in {KEYWORD, _DIFFERENCE}:
            kind, *text = entry.split(maxsplit=1)
            if (kind := kind.removesuffix(":")) not in {*GUARANTEES, FLAW_NAME}:
                raise ValueError(f"line {number}: there is no guarantee {kind!r}; choose from {', '.join(GUARANTEES)}")
            known.append(KnownFailure(kind, *text))
    return known
