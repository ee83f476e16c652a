"""Names the right file and the right command, if a command cannot read a file because it is meant for another one.

A failed run saves three files with one stem: its plan, its history and a picture. `--trace` writes a fourth kind.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import Final

from tautolog.history.file import HISTORY
from tautolog_files.outputs import FileKind

PLAN: Final = FileKind("a plan", rb'\{\s*"version":\s*\d+,\s*"seed"')
TRACE: Final = FileKind("a trace", rb'\{\s*"model":[^\n]*"bounds"')
PICTURE: Final = FileKind("a picture", rb"(?i)<!doctype html")
_READERS: Final = {
    PLAN: "`tautolog replay`",
    TRACE: "`tautolog conform`",
    HISTORY: "`tautolog check`",
    PICTURE: "a browser",
}


def advice(path: Path, wanted: FileKind) -> str:
    """Return the end of the error message for a file that was not read as `wanted`, or "" if there is no advice."""
    kind = _kind_of(path)
    if kind is wanted:
        return ""
    what_it_is = "" if kind is None else f"; this file is {kind.name}, for {_READERS[kind]}"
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


def _kind_of(path: Path) -> FileKind | None:
    return next((kind for kind in _READERS if kind.includes(path)), None)


def _beside(path: Path, suffix: str) -> Path | None:
    with suppress(OSError, ValueError):  # "." has no stem
        if path.with_suffix(suffix).is_file():
            return path.with_suffix(suffix)
    return None
