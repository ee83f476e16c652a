"""Names the right file and the right command, if a command cannot read a file because it is meant for another one.

A failed run saves three files with one stem: its plan, its history and a picture. `--trace` writes a fourth kind.
"""

from __future__ import annotations

import re
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple


class SavedFile(NamedTuple):
    """A kind of file. `beginning` matches the first bytes as Tautolog writes them, and `use` says what reads it."""

    name: str
    beginning: bytes
    use: str


PLAN: Final = SavedFile("plan", rb'\{\s*"version":\s*\d+,\s*"seed"', "`tautolog replay`")
TRACE: Final = SavedFile("trace", rb'\{\s*"model":[^\n]*"bounds"', "`tautolog conform`")
HISTORY: Final = SavedFile("history", rb'\{[^\n]*"(process|format)":', "`tautolog check`")
PICTURE: Final = SavedFile("picture", rb"(?i)<!doctype html", "a browser")
_BEGINNING_BYTES: Final = 4096


def advice(path: Path, wanted: SavedFile) -> str:
    """Return the end of the error message for a file that was not read as `wanted`, or "" if there is no advice."""
    kind = _kind_of(path)
    if kind is wanted:
        return ""
    what_it_is = "" if kind is None else f"; this file is a {kind.name}, for {kind.use}"
    plan = _beside(path, ".json")
    if wanted is PLAN and plan is not None and path.suffix in {".jsonl", ".html"}:
        return f"{what_it_is}; the plan of this run is {plan}"
    if kind is None:
        return ""
    if wanted is PLAN:
        return f"{what_it_is}; the plan is the .json file that the failed run has saved"
    if wanted is HISTORY:
        history = _beside(path, ".jsonl")
        is_saved = history is not None and _kind_of(history) is HISTORY
        return f"{what_it_is}; the history of this run is {history}" if is_saved else what_it_is
    if kind is PLAN:
        plan = path
    if plan is None:
        return what_it_is
    return f"{what_it_is}; `tautolog replay {plan} --trace DIR` writes the traces of this run"


def _kind_of(path: Path) -> SavedFile | None:
    with suppress(OSError):
        if path.is_file():  # a pipe can be read only once
            with path.open("rb") as file:
                beginning = file.read(_BEGINNING_BYTES)
            return next((kind for kind in (PLAN, TRACE, HISTORY, PICTURE) if re.match(kind.beginning, beginning)), None)
    return None


def _beside(path: Path, suffix: str) -> Path | None:
    with suppress(OSError, ValueError):  # "." has no stem
        if path.with_suffix(suffix).is_file():
            return path.with_suffix(suffix)
    return None
