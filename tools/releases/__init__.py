"""Describes what a checkout offers to programs, and compares today's description with that of a release.

A description is a set of facts, one on each line. The first word of a fact is its kind. Most facts are offers, which no later
release may take back. A fact `SUBJECT needs WHAT` is a demand, which no later release may add to a subject that existed.

The modules of this package also run with the code of a release, so they import `tautolog` only in functions.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from pathlib import Path

STORED = Path(__file__).parents[2] / "tests" / "fixtures" / "releases"
"""Has a folder for each release, named after its commit."""
INTERFACES = STORED / "interfaces.txt"
"""Has each fact once, in paragraphs. The first line of a paragraph names the releases that have its facts."""
COMMITS = (
    "94a5fb4",
    "7f0d521",
    "c6bed733",
    "0a1ab350",
    "04b2b0d1",
    "5d0d0964",
    "9ee32c31",
    "a15bc0be",
    "7b44fdc4",
    "c78e5711",
    "48a32a90",
    "d8785276",
)
"""The releases, from the first to the last."""
FOLDERS = ("reference", "spec", "checkers", "files")
"""Where a checkout has its packages."""


def stored(release: str, *kinds: str) -> set[str]:
    """The facts of these kinds about a release."""
    return {fact for fact in read_descriptions()[release] if fact.split()[0] in kinds}


def read_descriptions(file: Path = INTERFACES) -> dict[str, set[str]]:
    """The facts of each release."""
    descriptions: dict[str, set[str]] = {}
    for paragraph in file.read_text(encoding="utf-8").split("\n\n"):
        releases, *facts = paragraph.splitlines()
        for release in releases.split():
            descriptions.setdefault(release, set()).update(facts)
    return descriptions


def write_descriptions(descriptions: Mapping[str, set[str]], file: Path = INTERFACES) -> None:
    """Replace the file. Its order is fixed, so that a new release changes few lines."""
    releases = sorted(descriptions)
    paragraphs: dict[str, list[str]] = {}
    for fact in sorted({fact for facts in descriptions.values() for fact in facts}):
        heading = " ".join(release for release in releases if fact in descriptions[release])
        paragraphs.setdefault(heading, [heading]).append(fact)
    file.write_text("\n\n".join("\n".join(lines) for lines in paragraphs.values()) + "\n", encoding="utf-8")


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
