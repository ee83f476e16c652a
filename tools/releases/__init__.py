"""Describes what a checkout offers to programs, and compares today's description with that of a release.

A description is a set of facts, one on each line. The first word of a fact is its kind. Most facts are offers, which no later
release may take back. A fact `SUBJECT needs WHAT` is a demand, which no later release may add to a subject that existed.

The modules of this package also run with the code of a release, so they import `tautolog` only in functions.
"""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

STORED = Path(__file__).parents[2] / "tests" / "fixtures" / "releases"
"""Has a folder for each release, named after its commit."""
COMMITS = ("94a5fb4", "7f0d521", "c6bed733", "0a1ab350", "04b2b0d1", "5d0d0964", "9ee32c31")
"""The releases, from the first to the last."""
FOLDERS = ("reference", "spec", "checkers", "files")
"""Where a checkout has its packages."""


def stored(release: str, *kinds: str) -> set[str]:
    """The facts of these kinds about a release."""
    lines = (STORED / release / "interface.txt").read_text(encoding="utf-8").splitlines()
    return {line for line in lines if line.split()[0] in kinds}


def breaks(released: set[str], today: Iterable[str]) -> list[str]:
    """What would break a program that was written against the release."""
    facts = set(today)
    gone = [f"gone: {fact}" for fact in released - facts if " needs " not in fact]
    added = [f"new: {fact}" for fact in facts - released if fact.partition(" needs ")[0] in released]
    return sorted(gone + added)


def checkout() -> Path:
    """The folder of the code that is described."""
    import tautolog

    return Path(tautolog.__file__).parents[2]
