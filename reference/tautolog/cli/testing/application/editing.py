"""Adds the proposals of `--init` to a TOML file, and keeps the user's lines as they are.

A question is a paragraph of comments that begins with `#:`. Only such comments are ever removed: when the question has an answer, or
when a later run has seen more. A line whose value is replaced stays as a comment.
"""

from __future__ import annotations

import json
import re
import textwrap
import tomllib
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import groupby
from typing import TYPE_CHECKING, Any, Final, NamedTuple

if TYPE_CHECKING:
    from tautolog.testing.application.setup.proposals import Proposal

QUESTION: Final = "#: "
_EXAMPLE: Final = re.compile(r"# ([\w.-]+) = ")
_WIDTH: Final = 110


class _Part(NamedTuple):
    """A statement for the option `key`, or without a key a comment or a blank line. It ends with a line break."""

    text: str
    key: str = ""
    is_in_table: bool = False
    is_replaced: bool = False


def as_toml(value: Any) -> str:
    """Write a value.

    >>> print(as_toml({"a.b": ['{"id": 1}', "it's", 2, True]}))
    { "a.b" = ['{"id": 1}', "it's", 2, true] }
    """
    if isinstance(value, Mapping):
        return "{ " + ", ".join(f"{_name(name)} = {as_toml(inner)}" for name, inner in value.items()) + " }"
    if isinstance(value, list | tuple):
        return f"[{', '.join(map(as_toml, value))}]"
    if isinstance(value, str) and '"' in value and "''" not in value and value.isprintable():
        quotes = "'''" if "'" in value else "'"
        return f"{quotes}{value}{quotes}"
    return json.dumps(value, ensure_ascii=False).replace("\x7f", r"\u007f")


def _name(name: str) -> str:
    return name if re.fullmatch(r"[\w-]+", name, re.ASCII) else as_toml(name)


def _statements(key: str, value: Any) -> str:
    """A table gets a line for each name, so that the user can add one."""
    if isinstance(value, Mapping):
        return "".join(f"{key}.{_name(name)} = {as_toml(inner)}\n" for name, inner in value.items())
    return f"{key} = {as_toml(value)}\n"


def _commented(text: str) -> str:
    return textwrap.indent(text, "# ")


def _parts(text: str) -> Iterator[_Part]:
    """Split valid TOML. A statement ends at the first line with which it can be read."""
    pending = table = ""
    for line in re.findall(r".*\n", text + "\n" * (not text.endswith("\n") and bool(text))):
        pending += line
        with suppress(tomllib.TOMLDecodeError):
            key = next(iter(tomllib.loads(pending)), "").replace("_", "-")
            table = key if pending.lstrip().startswith("[") else table
            yield _Part(pending, key and (table or key), bool(table))
            pending = ""


def _explanation(proposal: Proposal) -> str:
    prefix = QUESTION if proposal.is_question else "# "
    lines = textwrap.wrap(proposal.text, _WIDTH, break_long_words=False, break_on_hyphens=False)
    return "".join(f"{prefix}{line}\n" for line in lines)


def _paragraph(proposal: Proposal) -> str:
    lines = "".join(_statements(key, value) for key, value in proposal.options.items())
    return _explanation(proposal) + (_commented(lines) if proposal.is_question else lines)


def _without_replaced(parts: Sequence[_Part], values: Mapping[str, Any]) -> Iterator[_Part]:
    for part in parts:
        if part.key not in values:
            yield part
        elif "#" in part.text or part.is_in_table or not _is_within(part, values[part.key]):
            yield _Part(_commented(part.text), "", part.is_in_table, is_replaced=True)


def _is_within(part: _Part, new: Any) -> bool:
    [old] = tomllib.loads(part.text).values()
    if isinstance(old, dict) and isinstance(new, dict):
        return old.items() <= new.items()
    return bool(old == new)


def _reopened(text: str, proposals: Sequence[Proposal]) -> Iterator[Proposal]:
    """Rewrite each table to which an example adds a line with dotted keys, because TOML lets no line extend its other forms."""
    closed = {part.key for part in _parts(text) if not part.text.lstrip().startswith(f"{part.key}.")}
    closed -= {key for new in proposals if not new.is_question for key in new.options}
    for new in proposals:
        for key in [key for key, value in new.options.items() if key in closed and isinstance(value, Mapping)]:
            closed.remove(key)
            table = tomllib.loads(text)[key]
            if not isinstance(table, dict):
                table = dict(entry.split("=", 1) for entry in ([table] if isinstance(table, str) else table))
            yield new._replace(text="", options={key: table}, is_question=False)


def edited(text: str, proposals: Sequence[Proposal], *, keeps_questions: bool = False) -> str:
    """Return the text of the file with the proposals added.

    Questions that are no longer asked are removed, unless `keeps_questions` is set and their examples would repeat no key.
    """
    proposals = [*proposals, *_reopened(text, proposals)]
    values = {key: value for new in proposals if not new.is_question for key, value in new.options.items()}
    parts = list(_without_replaced(list(_parts(text.replace("\r\n", "\n"))), values))
    questions = {_explanation(new): _paragraph(new) for new in proposals if new.is_question}
    taken = {*values, *(part.key for part in parts), *_EXAMPLE.findall("".join(questions.values()))}
    taken |= {f"{key}.{name}" for key, value in values.items() if isinstance(value, Mapping) for name in value}
    settled, asked = [], []
    for _, group in groupby((part for part in parts if not part.is_in_table), lambda part: not part.text.strip()):
        paragraph = list(group)
        explanation = "".join(part.text for part in paragraph if part.text.startswith(QUESTION))
        if explanation:  # a replaced line looks like an example, so it must not stay with the question
            settled.append("".join(part.text for part in paragraph if part.is_replaced))
            paragraph = [part for part in paragraph if not part.is_replaced]
        is_open = taken.isdisjoint(_EXAMPLE.findall("".join(part.text for part in paragraph)))
        if explanation and (questions.pop(explanation, "") or (keeps_questions and is_open)):
            asked.append("".join(part.text for part in paragraph))  # the user may have begun to fill it in
        else:
            kept = (part for part in paragraph if not explanation or not _is_of_question(part))
            settled.append("".join(part.text for part in kept))
    settled += (_paragraph(new) for new in proposals if not new.is_question)
    tables = "".join(part.text for part in parts if part.is_in_table)  # all lines below a header belong to its table
    return "\n".join(paragraph for paragraph in (*settled, *asked, *questions.values(), tables) if paragraph.strip())


def _is_of_question(part: _Part) -> bool:
    return part.text.startswith(QUESTION) or bool(_EXAMPLE.match(part.text))
