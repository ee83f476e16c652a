"""EDN, the format of Jepsen's histories: a vector or a list of maps, one map in each line, or tagged records.

Keywords become `Keyword`, which is written as a keyword again. Maps, vectors, lists and sets become dict, list, tuple
and frozenset. Tagged values become `Tagged`.

Jepsen writes one operation in each line. Such files are read line by line, with a regular expression made from the first
operations. This fast path takes only lines that match the expression exactly, because a guess could change a verdict. All other lines,
and all other layouts, go through the general parser. Both give the same events.

In a string, a CR is data, unless all lines of the file end with CR or all with CRLF.
"""

from __future__ import annotations

import json
import math
import re
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import IO, Any

from tautolog_checkers.gc_pause import gc_paused
from tautolog_checkers.history.edn_values import Keyword, Symbol, Tagged, hashable
from tautolog_checkers.history.events import TYPES, Event, History, distinct, make_event
from tautolog_checkers.history.problems import DEPTH, LOOK, PIECE, Problems, short, utf8
from tautolog_checkers.history.values import is_steps, real

TOKEN = re.compile(
    r'"[^"\\]*+(?>\\.[^"\\]*+)*+"|#_|##-?\w+|#\{|[\[\](){}]|;[^\n]*|\\.[^\s,\[\](){}";]*|[^\s,\[\](){}";]+|"', re.DOTALL
)
CLOSES = {"]": "[", ")": "(", "}": "{"}
NUMBER = re.compile(r"[+-]?\d+N?\Z")
REAL = re.compile(r"[+-]?\d+(\.\d*)?([eE][+-]?\d+)?M?\Z")
ESCAPES = {"n": "\n", "t": "\t", "r": "\r", "b": "\b", "f": "\f", '"': '"', "\\": "\\", "/": "/"}
CHARACTERS = {"newline": "\n", "space": " ", "tab": "\t", "return": "\r", "formfeed": "\f", "backspace": "\b"}
SPECIAL = {"##NaN": math.nan, "##Inf": math.inf, "##-Inf": -math.inf}
BLANK = " \t\r\n,"
_MISSING = object()


class EdnError(ValueError):
    """The text is not EDN. The message has the expected syntax and the position."""

    def __init__(self, expected: str, position: int) -> None:
        super().__init__(expected)
        self.expected = expected
        self.position = position


# ---------------------------------------------------------------------------------------------------------- reading


def atom(token: str) -> Any:
    """Convert a token that is not a bracket into its value.

    Raises:
        ValueError: the token is malformed.

    """
    first = token[0]
    if first == ":":
        return Keyword(token[1:])
    if first == '"':
        return _string(token)
    if token == "nil":  # noqa: S105  # a token of a language
        return None
    if token in {"true", "false"}:
        return token == "true"  # noqa: S105  # same
    if token in SPECIAL:
        return SPECIAL[token]
    if NUMBER.match(token):
        try:
            return int(token.rstrip("N"))
        except ValueError:
            raise ValueError("a number with fewer digits") from None
    if REAL.match(token):
        return real(token.rstrip("M"))
    if first == "\\":
        return CHARACTERS.get(token[1:], token[1:])
    return Symbol(token)


def _string(token: str) -> str:
    if len(token) < 2 or token[-1] != '"':
        raise ValueError("the end of the string")
    if "\\" not in token:
        return token[1:-1]
    text = re.sub(r"\\(u[0-9a-fA-F]{4}|.)", _unescape, token[1:-1], flags=re.DOTALL)
    if "\\ud" in token or "\\uD" in token:  # two halves make one character
        text = text.encode("utf-16", "surrogatepass").decode("utf-16", "surrogatepass")
    return text


def _unescape(match: re.Match[str]) -> str:
    escape = match[1]
    return chr(int(escape[1:], 16)) if len(escape) == 5 else ESCAPES.get(escape, escape)


class Parser:
    """A parser that caches the values of tokens."""

    __slots__ = ("_at", "_atoms", "inner")

    def __init__(self) -> None:
        self._atoms: dict[str, Any] = {}
        self._at = 0
        self.inner: list[int] = []
        """After `forms` has read a text with one collection: the positions of the elements."""

    def forms(self, text: str) -> list[tuple[Any, int]]:
        """Parse all values of a text. Returns each with its position.

        Raises:
            EdnError: the text is malformed.

        """
        values: list[Any] = []
        places: list[int] = []
        self._build(self._tokens(text), values, places)
        return list(zip(values, places, strict=True))

    def line(self, text: str) -> list[Any]:
        """Parse all values of one line."""
        values: list[Any] = []
        self._build(TOKEN.findall(text) if len(text) < PIECE else self._tokens(text), values, None)
        return values

    def _tokens(self, text: str) -> Iterator[str]:
        """Yield one token at a time, so that a malformed text is refused before it fills the memory."""
        for match in TOKEN.finditer(text):
            self._at = match.start()
            yield match[0]
        self._at = len(text.rstrip())

    def _build(self, tokens: Iterable[str], top: list[Any], places: list[int] | None) -> None:
        atoms = self._atoms
        current = top
        stack: list[tuple[list[Any], str]] = []
        tags: list[tuple[list[Any], int, str]] = []
        for token in tokens:
            if places is not None and not tags and token[0] != ";" and len(stack) < 2:
                which = places if current is top else self.inner
                which[len(current) :] = [self._at]
            value = atoms.get(token, _MISSING)
            if value is not _MISSING:
                current.append(value)
            elif token in {"[", "(", "{", "#{"}:
                stack.append((current, token))
                if len(stack) + len(tags) > DEPTH:
                    raise EdnError(f"a value nested at most {DEPTH} deep", self._at)
                current = []
                continue
            elif token in CLOSES:
                if not stack or stack[-1][1].lstrip("#") != CLOSES[token]:
                    raise EdnError(f"no {token!r} here", self._at)
                done, (current, opened) = current, stack.pop()
                current.append(_collection(opened, done, self._at))
            elif token[0] == ";":
                continue
            elif token[0] == "#" and token not in SPECIAL:
                tags.append((current, len(current), token[1:]))
                if len(stack) + len(tags) > DEPTH:
                    raise EdnError(f"a value nested at most {DEPTH} deep", self._at)
                continue
            else:
                try:
                    value = atom(token)
                except ValueError as error:
                    raise EdnError(str(error), self._at) from None
                atoms[token] = value
                current.append(value)
            while tags and tags[-1][0] is current and len(current) == tags[-1][1] + 1:
                _tag(current, tags.pop()[2])
        if stack:
            raise EdnError(f"the end of the {stack[0][1]!r} that was opened", self._at)
        if tags:
            raise EdnError("a value after the tag", self._at)
        if places is not None:
            del places[len(top) :]


def _collection(opened: str, items: list[Any], position: int) -> Any:
    if opened == "[":
        return items
    if opened == "(":
        return tuple(items)
    if opened == "#{":
        return frozenset(map(hashable, items))
    if len(items) % 2:
        raise EdnError("a value for every key of the map", position)
    try:
        return dict(zip(items[::2], items[1::2], strict=True))
    except TypeError:
        return {hashable(key): value for key, value in zip(items[::2], items[1::2], strict=True)}


def _tag(current: list[Any], tag: str) -> None:
    if tag == "_":
        current.pop()
    elif isinstance(current[-1], dict) and tag.endswith(".Op"):
        return
    else:
        current[-1] = Tagged(tag, current[-1])


_CR = re.compile(rb'("[^"\\]*+(?>\\.[^"\\]*+)*+"|;[^\r\n]*+|\\[^\r])|\r\n?', re.DOTALL)


def with_line_feeds(data: bytes) -> bytes:
    """Replace CR and CRLF by a line feed, but not in strings, where they are data."""
    return _CR.sub(lambda match: match[1] or b"\n", data)


def read_edn(data: bytes, problems: Problems) -> History:
    """Read a whole document."""
    text = utf8(data, problems)
    with gc_paused():
        reported = problems.count, len(problems.first)
        events = _by_line(text, problems)
        if events is None:
            problems.count, problems.first = reported[0], problems.first[: reported[1]]  # they will be found again
            events = _read_any_layout(text, problems)
    return History(distinct(events, problems), problems, "edn")


def _read_any_layout(text: str, problems: Problems) -> list[Event]:
    """Read a history with any layout. Of a text that is not EDN, a lenient reader takes the lines that are."""
    events: list[Event] = []
    parser = Parser()
    try:
        forms = parser.forms(text)
    except EdnError as error:
        before = problems.count
        if problems.lenient:
            events = _by_line(text, problems, skip=True) or []
        if problems.count == before:
            rest = text[error.position : error.position + 40]
            found = short(rest) if rest.strip() else "the end of the file"
            problems.report(text.count("\n", 0, error.position) + 1, error.expected, found)
        return events
    if len(forms) == 1 and isinstance(forms[0][0], list | tuple):
        forms = list(zip(forms[0][0], parser.inner, strict=False))
    line, last = 1, 0
    for value, position in forms:
        line += text.count("\n", last, position)
        last = position
        fields = value.value if isinstance(value, Tagged) and isinstance(value.value, dict) else value
        event = make_event(fields, len(events), line, problems)
        if event is not None:
            events.append(event)
    return events


# ------------------------------------------------------------------------------------------------------ line by line


def _by_line(text: str, problems: Problems, *, skip: bool = False) -> list[Event] | None:
    """Read a history whose lines hold whole operations. Returns None for another layout; `skip` reports such lines."""
    events: list[Event] = []
    parser = Parser()
    patterns: list[Pattern] = []
    values: dict[str, Any] = {}
    opened, begun, closed = "", False, False
    for number, raw in enumerate(text.split("\n"), 1):
        if not number & LOOK and problems.look is not None:
            problems.look()
        for pattern in patterns:
            event = pattern.read(raw, len(events), number, values, parser)
            if event is not None:
                events.append(event)
                break
        else:
            line = raw.strip(BLANK)
            if not line or line[0] == ";":
                continue
            if not begun and line[0] in "[(":
                opened, line = line[0], line[1:]
            begun = True
            found, closes = _maps(line, opened, parser)
            if found is None or (closed and not skip):
                if not skip:
                    return None
                problems.report(number, "a whole map", line)
                continue
            for fields in found:
                event = make_event(fields, len(events), number, problems)
                if event is not None:
                    events.append(event)
            if closes:
                closed, patterns = True, []
            elif len(found) == 1 and len(patterns) < 6 and (made := Pattern.of(found[0], line, patterns)):
                patterns.append(made)
    return events if skip or closed or not opened else None


def _maps(line: str, opened: str, parser: Parser) -> tuple[list[Any] | None, bool]:
    """The maps of a line, or None if it has anything else, and whether it closes the bracket `opened` of the history."""
    for before in dict.fromkeys(("", opened)):
        try:
            found = parser.line(before + line)
        except EdnError:
            continue
        if before:
            if len(found) != 1:
                break
            found = list(found[0])
        if all(isinstance(fields, dict) for fields in found):
            return found, bool(before)
    return None, False


# Each group with a possessive quantifier is atomic, because Python 3.11.2 matches the other ones wrongly.
_NUMBER = r"(?:-?[0-9]++|nil)"
_RECORD = rf"\[{_NUMBER} {_NUMBER}\]"
_POLLED = rf"{_NUMBER} \[(?>{_RECORD} ?+)*+\]"
_STEP = rf"\[:(?:send {_NUMBER} (?:{_NUMBER}|{_RECORD})|poll(?> \{{(?>{_POLLED}(?>, | )?+)*+\}})?+)\]"
_SHAPES = {
    "type": r":(?P<type>invoke|ok|fail|info)",
    "f": r":(?P<f>[\w-]+)",
    "value": rf'(?P<value>\[(?>{_STEP} ?+)++\](?P<steps>)|[^"#;\\]*?)',
    "process": r"(?P<process>[0-9]{1,18}|:[\w-]+)",
    "time": r"(?P<time>[0-9]{1,18})",
    "index": r"(?P<index>[0-9]{1,18})",
}
"""The fields that a pattern can have. The group `steps` matches if the value is only sends and polls of numbers."""


class Pattern:
    """A regular expression for operations whose fields have the same order.

    The value can be anything without strings, tags and comments. Short values are cached by their text.
    """

    __slots__ = ("_match", "_places", "names")

    def __init__(self, names: list[str]) -> None:
        self.names = names
        body = r"[ \t,]{1,8}".join(rf":{name}[ \t]{{1,8}}+{_SHAPES[name]}" for name in names)
        expression = re.compile(r"[ \t,]*+(?:#jepsen\.history\.Op ?)?\{" + body + r"\}[\s,]*+\Z")
        self._places = tuple(expression.groupindex.get(name, 0) - 1 for name in (*_SHAPES, "steps"))
        self._match = expression.match

    @classmethod
    def of(cls, fields: dict[Any, Any], line: str, known: list[Pattern]) -> Pattern | None:
        """Make the pattern of an operation. Returns None if it is known, or if no pattern can read the operation."""
        names = [str(name) for name in fields]
        if not {"type", "f", "process", "value"} <= set(names) <= _SHAPES.keys() or len(set(names)) < len(names):
            return None
        if any(pattern.names == names for pattern in known):
            return None
        pattern = cls(names)
        return pattern if pattern._match(line) else None

    def read(self, line: str, number: int, place: int, values: dict[str, Any], parser: Parser) -> Event | None:
        """Read an event. Returns None if the line does not match."""
        match = self._match(line)
        if match is None:
            return None
        groups = match.groups()
        kind_at, f_at, value_at, process_at, time_at, index_at, steps_at = self._places
        text = groups[value_at]
        value = values.get(text, _MISSING)
        if value is _MISSING:
            try:
                (value,) = parser.line(text) if groups[steps_at] is None else [_steps_of(text, parser)]
            except ValueError:  # not EDN, or not one value
                return None
            if len(text) < 24:
                values[text] = value
        process = groups[process_at]
        name = Keyword(process[1:]) if process[0] == ":" else int(process)
        index = number if index_at < 0 else int(groups[index_at])
        time = None if time_at < 0 else int(groups[time_at])
        return Event(index, name, TYPES[groups[kind_at]], groups[f_at], value, time, None, place)


_scan: Callable[[str, int], tuple[Any, int]] = json.JSONDecoder().scan_once  # type: ignore[attr-defined]  # the C scanner, without a call around it


def _steps_of(text: str, parser: Parser) -> Any:
    """Parse sends and polls of numbers with the JSON parser, which is faster. Their maps are read as lists."""
    flat = text.replace(":poll", '"poll"').replace(":send", '"send"').replace("nil", "null").replace(", ", " ")
    try:
        steps, _ = _scan(flat.replace("{", "[").replace("}", "]").replace(" ", ","), 0)
    except (ValueError, StopIteration):  # JSON is stricter about blanks and leading zeros
        return parser.line(text)[0]
    for step in steps:
        if len(step) == 2:
            listed = step[1]
            step[1] = dict(zip(listed[::2], listed[1::2], strict=True))
    return steps


# ---------------------------------------------------------------------------------------------------------- writing


def dump_edn(value: Any) -> str:
    """Write one value as EDN."""
    if value is None:
        return "nil"
    if value is True or value is False:
        return "true" if value else "false"
    if isinstance(value, Keyword):
        return f":{value}"
    if isinstance(value, Symbol):
        return str(value)
    if isinstance(value, str):
        return json.dumps(value, ensure_ascii=False)
    if type(value) is float and not math.isfinite(value):
        return "##NaN" if math.isnan(value) else "##Inf" if value > 0 else "##-Inf"
    if isinstance(value, int | float):
        return repr(value)
    if isinstance(value, list):
        return f"[{' '.join(map(dump_edn, value))}]"
    if isinstance(value, tuple):
        return f"({' '.join(map(dump_edn, value))})"
    if isinstance(value, dict):
        return "{" + ", ".join(f"{dump_edn(key)} {dump_edn(item)}" for key, item in value.items()) + "}"
    if isinstance(value, set | frozenset):
        return "#{" + " ".join(sorted(map(dump_edn, value))) + "}"
    if isinstance(value, Tagged):
        return f"#{value.tag} {dump_edn(value.value)}"
    raise TypeError(f"a {type(value).__name__} has no form in EDN")


def event_edn(event: Event) -> str:
    """Write one event as a map on one line."""
    parts = []
    fields: dict[Any, Any] = event.fields()  # names from EDN may be anything
    for name, value in fields.items():
        if name in {"type", "f"} or (name == "process" and isinstance(value, str)):
            text = f":{value}" if _word(value) else dump_edn(str(value))
        elif name == "value":
            text = dump_edn(_steps(value))
        else:
            text = dump_edn(value)
        parts.append(f":{name} {text}" if isinstance(name, str) and _word(name) else f"{dump_edn(name)} {text}")
    return "{" + ", ".join(parts) + "}"


_word: Callable[[str], Any] = re.compile(r"[A-Za-z*!_?$%&=<>.][\w*!?$%&=<>.+#'/-]*\Z").match


_numeral: Callable[[str], Any] = re.compile(r"(?:0|-?[1-9][0-9]{0,17})\Z").match


def _steps(value: Any) -> Any:
    """Convert sends and polls to Jepsen's form: the name of a step is a keyword, and the keys of a poll are numbers."""
    if not is_steps(value):
        return value
    steps = []
    for step in value:
        rest = step[1:]
        if step[0] == "poll" and rest and isinstance(rest[0], dict):
            rest = [{_key(key): pairs for key, pairs in rest[0].items()}, *rest[1:]]
        steps.append([Keyword(step[0]), *rest])
    return steps


def _key(key: Any) -> Any:
    return int(key) if isinstance(key, str) and _numeral(key) else key


def write_edn(events: Iterable[Event], target: str | Path | IO[str]) -> int:
    """Write a vector with one map a line, and return the number of events."""
    if isinstance(target, str | Path):
        with Path(target).open("w", encoding="utf-8", errors="backslashreplace", newline="\n") as file:
            return write_edn(events, file)
    count = 0
    for event in events:
        target.write(("[" if not count else "\n ") + event_edn(event))
        count += 1
    target.write("]\n" if count else "[]\n")
    return count
