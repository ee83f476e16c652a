"""The file of known failures. Each line has the name of a guarantee, and perhaps a text that the finding must contain.

A `#` at the beginning of a line or after a space begins a comment. The lines about fixed tests belong to `expected`,
and those with `difference` to `--compare`. Each line in which the command prints a finding is a line of this file too.
"""

from __future__ import annotations

import re
from collections.abc import Collection
from typing import Final, NamedTuple

from tautolog.common.text import escaped
from tautolog.testing.conformance.compare.differences import Kind
from tautolog.testing.conformance.report.examples import wording
from tautolog.testing.conformance.report.expected import KEYWORD, without_comment
from tautolog.testing.conformance.report.options import in_options
from tautolog.testing.stateful.brokers.features import API_KEYS
from tautolog.testing.stateful.findings.guarantee_names import OF_CHECKERS, guarantee_name
from tautolog.testing.stateful.model.late_requests import FLAW_NAME
from tautolog.testing.stateful.model.violations import GUARANTEES

_DIFFERENCE: Final = "difference"
_LABEL: Final = re.compile(r"(?:new failure:|known failure:|known difference:|also shows as:|found:?) +")
"""The command prints a finding after one of these."""
_KIND: Final = re.compile(rf"^(?:{'|'.join(Kind)}): ")
_EXAMPLES: Final = re.compile(r" \([\d,]+ examples?\)$")
_NAMES: Final = re.compile(
    r"background-[\w-]+|\b(?:orders|events|billing|member-\d|transactional-\d|idempotent|plain|reader|admin)\b[\d-]*"
    r"| on broker \d+| from broker(?: \d+)?"
)
"""The topics, groups, clients and brokers in the findings of the search."""
_CAUSE: Final = re.compile(r"(?:^|; )after ([\w-]+)(?:,.*)?$")


def _wordings(finding: str) -> set[str]:
    """A line may quote a finding as a test in Python words it, or as the command prints it."""
    return {finding, in_options(finding)}


class KnownFailure(NamedTuple):
    """One line of the file. If it `is_pasted`, its text is a whole finding, whose numbers differ in the next run."""

    kind: str
    text: str = ""
    is_pasted: bool = False

    def matches(self, kind: str, finding: str) -> bool:
        """Whether a finding of this kind is the known one."""
        if kind != self.kind:
            return False
        if self.is_pasted:
            cause = _CAUSE.search(self.text)
            has_cause = cause is None or cause[0] in finding
            return has_cause and wording(self.text) in wording(" ".join(escaped(in_options(finding)).split()))
        return any(self.text in text for text in _wordings(finding))

    def matches_in_test(self, kind: str, finding: str, known_kinds: Collection[str], *, in_any_version: bool) -> bool:
        """The same for a fixed test, which has other names, and can show a known consequence without its cause."""
        text = _CAUSE.sub(lambda cause: "" if cause[1] in known_kinds else cause[0], self.text)
        pattern = ".*".join(map(re.escape, _NAMES.split(text)))
        if in_any_version:
            pattern = re.sub(r"\bv\d+", r"v\\d+", pattern)
        return kind == self.kind and any(re.search(pattern, wording) for wording in _wordings(finding))

    def __str__(self) -> str:
        return self.text if self.is_pasted else f"{self.kind} {self.text}".strip()


class KnownDifference(NamedTuple):
    """One line about `--compare`. Its text is any part of a name. If it `is_pasted`, it begins with the API."""

    text: str
    is_pasted: bool

    def matches(self, name: str) -> bool:
        """A pasted difference of OffsetCommit must not excuse the same one of TxnOffsetCommit, which is another bug."""
        return name.startswith(self.text) if self.is_pasted else self.text in name


def differences(content: str) -> list[KnownDifference]:
    r"""The lines about `--compare`. Raises `ValueError`.

    >>> for known in differences("lost-record\ndifference session_id  # bug 7\nrefused: Fetch: … (2 examples)"):
    ...     print(known)
    KnownDifference(text='session_id', is_pasted=False)
    KnownDifference(text='Fetch: …', is_pasted=True)
    """
    known = []
    for number, line in enumerate(content.splitlines(), 1):
        if (difference := _difference_in(line)) is None:
            continue
        if not difference.text:
            raise ValueError(f"line {number}: write '{_DIFFERENCE} NAME', with a name that --compare has printed")
        known.append(difference)
    return known


def _difference_in(line: str) -> KnownDifference | None:
    """The name in a line, without what the command prints around it. None if the line is about something else."""
    entry = " ".join(without_comment(line).split())
    keyword, _, rest = entry.partition(" ")
    has_keyword = keyword.removesuffix(":") == _DIFFERENCE
    name = _KIND.sub("", _without_label(rest if has_keyword else entry))
    api = re.split("[ :]", name)[0]
    if has_keyword or (api in API_KEYS and ": " in name):
        return KnownDifference(_EXAMPLES.sub("", name), is_pasted=not has_keyword)
    return None


def _without_label(entry: str) -> str:
    label = _LABEL.match(entry)
    return entry[label.end() :] if label else entry


def parse(content: str) -> list[KnownFailure]:
    r"""The known failures in a file. Raises `ValueError`.

    >>> [str(known) for known in parse("# markers\nwrong-response  the checksum\n\nlost-record  # bug 7")]
    ['wrong-response the checksum', 'lost-record']
    """
    known = []
    for number, line in enumerate(content.splitlines(), 1):
        entry = without_comment(line).strip()
        if not entry or entry.split()[0] == KEYWORD or _difference_in(line) is not None:
            continue
        finding = _without_label(entry)
        kind, *text = finding.split(maxsplit=1)
        kind = kind.removesuffix(":")
        is_pasted = finding != entry
        if is_pasted and kind in OF_CHECKERS:  # the checkers have their own names for their findings
            kind = guarantee_name(kind)
        if kind not in {*GUARANTEES, FLAW_NAME}:
            raise ValueError(
                f"line {number}: there is no guarantee {kind!r}; begin with '{KEYWORD}', '{_DIFFERENCE}', or one of "
                + ", ".join(GUARANTEES)
            )
        if is_pasted:
            text = [" ".join(finding.split())]
        known.append(KnownFailure(kind, "".join(text), is_pasted))
    return known
