"""Writes the tables of the docs from saved results: `python -m benchmarks.publish [FILE…]`.

The rows of the files replace those in `benchmarks/brokers/published.json`, a later file those of an earlier one. The
tables come from that file alone, and a test fails if they differ from it. Readers compare the rows of a table with each
other, so all of them must come from one machine. `--details` prints what the docs leave out: the CPU time and the
warm-up of each row.
"""

from __future__ import annotations

import argparse
import re
from collections.abc import Mapping
from pathlib import Path

from benchmarks.brokers import results, tables
from benchmarks.brokers.results import Result
from benchmarks.brokers.rows import TABLES, Row, rows
from benchmarks.framework import OURS

PUBLISHED = Path(__file__).parent / "brokers" / "published.json"
PAGES = [Path(__file__).parents[1] / "docs/explanation/benchmarks.md"]
MARKED = re.compile(r"(<!-- generated: (\S+) -->\n).*?(<!-- end -->)", re.DOTALL)


def _is_comparable(result: Result | None) -> bool:
    """A system that was not warm yet may be better than its figure, so such a row says nothing about the others."""
    return (
        result is not None and result.complete and all(series.steady is not False for series in result.series.values())
    )


def _shown(published: Mapping[str, Result]) -> list[Row]:
    return [row for row in rows() if _is_comparable(published.get(row.name))]


def _require_one_machine(table: str, published: Mapping[str, Result]) -> None:
    names: dict[str, list[str]] = {}
    for row in _shown(published):
        if row.table == table:
            names.setdefault(published[row.name].machine_text, []).append(row.name)
    if len(names) > 1:
        lines = "".join(f"  {machine}: {' '.join(measured)}\n" for machine, measured in names.items())
        raise ValueError(
            f"the table {table} would have rows from different machines:\n{lines}"
            "Measure all its rows on one machine: python -m benchmarks --only ROW…"
        )


def render(page: str, published: Mapping[str, Result]) -> str:
    """Return the text of a page with new tables between its marks."""
    shown = _shown(published)
    parts = {"conditions": tables.conditions(shown, published)}
    for table in TABLES:
        parts[table] = tables.figures([row for row in shown if row.table == table], published)
    return MARKED.sub(lambda mark: f"{mark[1]}\n{parts[mark[2]]}\n\n{mark[3]}", page)


def merge(published: Mapping[str, Result], files: list[Path]) -> dict[str, Result]:
    """Raises `ValueError` for results that the pages would describe wrongly."""
    merged = dict(published)
    for path in files:
        for name, result in results.load(path).items():
            if OURS not in result.series or result.fsync != "always":
                raise ValueError(f"{path}: the row {name} was measured with --commits or another --fsync")
            merged[name] = result
    for table in TABLES:
        _require_one_machine(table, merged)
    return {row.name: merged[row.name] for row in rows() if row.name in merged}


def main() -> None:
    parser = argparse.ArgumentParser("python -m benchmarks.publish", description=__doc__)
    parser.add_argument(
        "files", nargs="*", type=Path, metavar="FILE", help="by default benchmarks/results/brokers.json"
    )
    parser.add_argument(
        "--details", action="store_true", help="print more tables of the published results, and write nothing"
    )
    options = parser.parse_args()
    if options.details:
        if options.files:
            parser.error("--details shows the published results: leave out FILE")
        published = results.load(PUBLISHED)
        print(f"{tables.costs(rows(), published)}\n\n{tables.warm_ups(rows(), published)}")
        return
    files = options.files or [results.SAVED]
    try:
        results.save(PUBLISHED, merge(results.load(PUBLISHED), files))
    except (OSError, ValueError) as error:
        parser.error(str(error))
    published = results.load(PUBLISHED)
    for page in PAGES:
        page.write_text(render(page.read_text("utf-8"), published), "utf-8")
        print(f"wrote {page}")
    if lacking := [row.name for row in rows() if not _is_comparable(published.get(row.name))]:
        print(f"left out, because not measured, failed or not warm: {' '.join(lacking)}")


if __name__ == "__main__":
    main()
