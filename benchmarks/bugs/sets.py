"""A set of bugs is a TOML file with one table `[[bug]]` for each bug:

    name       unique in its set
    file       below reference/tautolog/
    old, new   `new` replaces `old`, which occurs exactly once in the file
    function   optional, such as "Log.append": `old` occurs exactly once in this function
    also       optional: a list of more edits, each with `file`, `old`, `new` and perhaps `function`
    harm       optional: what a user loses
    run        optional: the runs that must find it, by default all seeds of `swarm` (see `Runs` for the keys)
    message    for the tests: a regular expression for the reason of the verdict
    anomalies  for the tests: the checkers report one of them

Before the bugs, `run` has defaults for all of them, and `least_found` is the part that a measurement must find (default: 0.9).
"""

from __future__ import annotations

import tomllib
from collections import Counter
from collections.abc import Mapping, Sequence
from functools import cache
from pathlib import Path
from typing import Any, NamedTuple

ROOT = Path(__file__).parents[2]
SETS = ROOT / "benchmarks" / "bug_sets"


class Edit(NamedTuple):
    """One change of the source."""

    file: str
    old: str
    new: str
    function: str = ""


class Runs(NamedTuple):
    """A run for each seed from `seed` on. What is None is drawn by the seed."""

    seed: int = 0
    profile: str = "swarm"
    brokers: int | None = None
    features: Sequence[str] | None = None
    focus: str | None = None
    seconds: int | None = None
    clients: Sequence[str] | None = None
    faults: Sequence[Mapping[str, Any]] | None = None
    configs: Mapping[str, str] | None = None
    checks: str | None = None
    """With `damage`, the run does not end at the first wrong step, so the checkers of its history must find the bug."""
    test: str | None = None
    """Only these tests run, instead of a profile: paths or ids below `tests/`, with spaces between them.

    Seed 0 runs them as CI does, and others as at night.
    """
    workers: bool = False
    """Only workers with bad handlers run (`support.unruly`), instead of a profile."""
    machine: bool = False
    """One example of `KafkaMachine.search` runs, instead of a profile."""
    check_invariants: bool = True
    """Without these checks in its brokers, the machine sees only what it would see of a real broker."""


class Bug(NamedTuple):
    """A known bug has no edits, and its name is that of its protection."""

    name: str
    edits: Sequence[Edit] = ()
    run: Runs = Runs()
    harm: str = ""
    message: str = ""
    anomalies: Sequence[str] = ()


class BugSet(NamedTuple):
    """The bugs by their names."""

    bugs: dict[str, Bug]
    least_found: float = 0.9


def read_set(path: Path) -> BugSet:
    """Raises `ValueError` and `OSError`."""
    content = tomllib.loads(path.read_text(encoding="utf-8"))
    tables, defaults = content.pop("bug", None), content.pop("run", {})
    if not isinstance(tables, list) or not tables or not all(isinstance(table, dict) for table in tables):
        raise ValueError("it has no table [[bug]]")
    bugs = [_bug(f"bug {number}", table, defaults) for number, table in enumerate(tables, 1)]
    ((name, times),) = Counter(bug.name for bug in bugs).most_common(1)
    if times > 1:
        raise ValueError(f"{times} bugs have the name {name}")
    return BugSet({bug.name: bug for bug in bugs}, **_known("the set", content, ["least_found"]))


@cache
def bugs_of(name: str) -> dict[str, Bug]:
    """The bugs of a set of this project."""
    return read_set(SETS / f"{name}.toml").bugs


def _bug(where: str, table: dict[str, Any], defaults: dict[str, Any]) -> Bug:
    first = {key: table.pop(key) for key in Edit._fields if key in table}
    _need_texts(where, table, "name")
    edits = [first, *table.pop("also", ())]
    for edit in edits:
        _need_texts(where, _known(where, edit, Edit._fields), "file", "old", "new")
    run = Runs(**_known(where, defaults | table.pop("run", {}), Runs._fields))
    rest = _known(where, table, [key for key in Bug._fields if key != "edits"])
    return Bug(edits=[Edit(**edit) for edit in edits], run=run, **rest)


def _need_texts(where: str, table: Mapping[str, Any], *keys: str) -> None:
    for key in keys:
        if not isinstance(table.get(key), str):
            raise ValueError(f"{where} has no text {key!r}")  # noqa: TRY004  # the file is wrong, not the caller


def _known(where: str, table: dict[str, Any], keys: Sequence[str]) -> dict[str, Any]:
    if unknown := table.keys() - set(keys):
        raise ValueError(f"{where} has the unknown key {min(unknown)!r}")
    return table
