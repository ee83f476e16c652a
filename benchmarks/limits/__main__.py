"""Measures where Tautolog ends: `python -m benchmarks.limits [PART…] [--scale FACTOR] [--write]`.

Each part prints one table in Markdown. All parts together need Linux, 5 GB of disk and a few minutes. The temporary folder must be
on a disk and not in memory; `TMPDIR` chooses it.
"""

from __future__ import annotations

import argparse
import re
import sys
import time
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

from benchmarks.framework import positive, scratch
from benchmarks.limits import brokers, cold_reads, coordinators, partitions, recovery

PAGE = Path(__file__).parents[2] / "docs" / "explanation" / "benchmarks.md"
PARTS = {
    "partitions": partitions.rows,
    "recovery": recovery.rows,
    "coordinators": coordinators.rows,
    "cold-reads": cold_reads.rows,
    "brokers": brokers.rows,
}
ONLY_SUMMARIZED = ("brokers",)
"""The page has a sentence for these parts, and no table."""


def main() -> None:
    options = _options()
    for name in options.parts or PARTS:
        began, lines = time.monotonic(), []
        with scratch() as folder:
            for line in markdown(PARTS[name](folder, options.scale)):
                print(line, flush=True)
                lines.append(line)
        print(f"\n{name} took {time.monotonic() - began:.0f} s\n", file=sys.stderr)
        if options.write and name not in ONLY_SUMMARIZED:
            PAGE.write_text(with_table(PAGE.read_text(encoding="utf-8"), name, lines), encoding="utf-8")


def markdown(rows: Iterable[Sequence[str]]) -> Iterator[str]:
    """Yield the lines of a table. The first row is its head."""
    for number, row in enumerate(rows):
        yield "|" + "".join(f" {cell} |" if cell else " |" for cell in row)
        if number == 0:
            yield "|" + "---|" * len(row)


def with_table(page: str, part: str, lines: Sequence[str]) -> str:
    """Replace the table that follows the comment with the name of a part."""
    mark = f"<!-- python -m benchmarks.limits {part} --write -->\n\n"
    table = "".join(f"{line}\n" for line in lines)
    page, count = re.subn(re.escape(mark) + r"(\|.*\n)+", lambda _: mark + table, page)
    if count != 1:
        raise SystemExit(f"{PAGE} must have one table after the line {mark.strip()}")
    return page


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.limits", description=__doc__)
    parser.add_argument("parts", nargs="*", metavar="PART", help=f"these parts: {', '.join(PARTS)}")
    parser.add_argument("--scale", type=positive(float), default=1.0, metavar="FACTOR", help="multiplies all sizes")
    parser.add_argument("--write", action="store_true", help=f"also renew the tables that {PAGE.name} has")
    options = parser.parse_args()
    if unknown := [name for name in options.parts if name not in PARTS]:
        parser.error(f"there is no part {unknown[0]}: choose from {', '.join(PARTS)}")
    if options.write and options.scale != 1:
        parser.error("--write needs the full sizes, because the text of the page names them")
    return options


if __name__ == "__main__":
    main()
