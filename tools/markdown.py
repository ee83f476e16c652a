"""Pieces of Markdown that look the same on GitHub and in MkDocs."""

from __future__ import annotations

import re
from collections.abc import Sequence


def table(columns: Sequence[str], rows: Sequence[Sequence[object]]) -> str:
    """A table; no text if it has no rows."""
    lines = [f"| {' | '.join(map(_cell, row))} |" for row in (columns, *rows)]
    return "\n".join([lines[0], f"|{'---|' * len(columns)}", *lines[1:]]) if rows else ""


def definitions(entries: Sequence[tuple[str, str]]) -> str:
    """A list of names with their meanings. Unlike a table, it leaves a long meaning the whole width of the page."""
    return "\n".join(f"- `{name}`: {prose(meaning)}" for name, meaning in entries)


def _cell(value: object) -> str:
    """Escape the bars. GitHub needs that in code too, where MkDocs would show the backslash, so such code is written as HTML."""
    text = re.sub(r"`([^`]*)`", lambda code: f"<code>{code[1]}</code>" if "|" in code[1] else code[0], str(value))
    return text.replace("|", "&#124;")


def prose(text: str) -> str:
    """Plain text as one line. Characters that Markdown would read as emphasis or as a tag are escaped, except in backticks."""
    parts = " ".join(text.split()).split("`")
    parts[::2] = [re.sub(r"\*|\\|(?<!\w)__", r"\\\g<0>", part).replace("<", "&lt;") for part in parts[::2]]
    return "`".join(parts)
