"""The lines of `--known` that give the expected verdicts of a fixed test, as in `test long-poll: holds, violated`.

Several verdicts describe a flaky test. An update changes only the verdicts of these lines, and appends new lines.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Final, Literal, TypeAlias, cast, get_args

from tautolog.testing.conformance.fixed import TESTS

Verdict: TypeAlias = Literal["holds", "not tested", "violated", "unknown"]
VERDICTS: Final[tuple[Verdict, ...]] = get_args(Verdict)
"""From the best to the worst."""
Change: TypeAlias = Literal["improved", "worse", "new", "untested"]
KEYWORD: Final = "test"
_LINE: Final = re.compile(rf"\s*{KEYWORD}\s+(?P<name>[^\s:]+)[\s:]+(?P<verdicts>\S.*?)(?:\s+\(.*)?\s*")
"""The command prints the reason for a verdict in parentheses."""


def without_comment(line: str) -> str:
    """A `#` at the beginning of a line or after a space begins a comment."""
    return re.sub(r"(^|\s)#.*", "", line)


class ExpectedVerdicts:
    r"""The expected verdicts in the `content` of a file. Raises `ValueError`.

    >>> expected = ExpectedVerdicts("test seek: violated  # bug 7\n")
    >>> expected.compare("seek", "holds"), expected.compare("seek", "unknown"), expected.compare("acks-0", "holds")
    ('improved', 'worse', 'new')
    >>> print(expected.updated({"seek": "holds", "acks-0": "holds"}).content, end="")
    test seek: holds  # bug 7
    test acks-0: holds
    """

    def __init__(self, content: str) -> None:
        self.content = content
        self._verdicts: dict[str, list[Verdict]] = {}
        self._places: dict[str, tuple[int, int, int]] = {}
        """The index of each test's line, and the columns of its verdicts."""
        for index, line in enumerate(content.splitlines()):
            if without_comment(line).split()[:1] == [KEYWORD]:
                try:
                    self._read(index, without_comment(line))
                except ValueError as error:
                    raise ValueError(f"line {index + 1}: {error}") from None

    def _read(self, index: int, line: str) -> None:
        if (match := _LINE.fullmatch(line)) is None:
            raise ValueError(f"write '{KEYWORD} NAME: VERDICT', as in '{KEYWORD} seek: holds'")
        if (name := match["name"]) not in TESTS:
            raise ValueError(f"there is no fixed test {name!r}; --list-tests prints their names")
        if name in self._places:
            raise ValueError(f"the test {name} is in line {self._places[name][0] + 1}, too; give it one line")
        verdicts = [" ".join(verdict.split()) for verdict in match["verdicts"].split(",")]
        for verdict in verdicts:
            if verdict not in VERDICTS:
                raise ValueError(f"there is no verdict {verdict!r}; give one or more of: {', '.join(VERDICTS)}")
        self._verdicts[name] = cast("list[Verdict]", verdicts)
        self._places[name] = index, *match.span("verdicts")

    def __contains__(self, name: str) -> bool:
        return name in self._verdicts

    def __len__(self) -> int:
        return len(self._verdicts)

    def of(self, name: str) -> Sequence[Verdict]:
        """The verdicts in the line of a test, or none."""
        return self._verdicts.get(name, [])

    def compare(self, name: str, verdict: Verdict) -> Change | None:
        """None means that the verdict lies between the best and the worst one of the line.

        A failing test that no longer runs is `untested`, because nothing shows that its bug is gone.
        """
        if not (ranks := [VERDICTS.index(expected) for expected in self.of(name)]):
            return "new"
        if VERDICTS.index(verdict) > max(ranks):
            return "worse"
        if VERDICTS.index(verdict) >= min(ranks):
            return None
        return "untested" if verdict == "not tested" else "improved"

    def updated(self, verdicts: Mapping[str, Verdict]) -> ExpectedVerdicts:
        """The file that expects these verdicts. A flaky test keeps its others, because one run cannot refute them."""
        lines = self.content.splitlines(keepends=True)
        for name, verdict in verdicts.items():
            if name not in self:
                if lines and not lines[-1].endswith("\n"):
                    lines[-1] += "\n"
                lines.append(f"{KEYWORD} {name}: {verdict}\n")
            elif self.compare(name, verdict) is not None:
                kept = self.of(name) if len(self.of(name)) > 1 else []
                index, begin, end = self._places[name]
                text = ", ".join(sorted([*kept, verdict], key=VERDICTS.index))
                lines[index] = lines[index][:begin] + text + lines[index][end:]
        return ExpectedVerdicts("".join(lines))
