"""Checks the figures in README and docs."""

import gzip
import json
import re
from pathlib import Path

import pytest
from benchmarks import publish
from benchmarks.brokers import results, tables
from benchmarks.brokers.rows import ONE, rows
from benchmarks.framework import OURS

ROOT = Path(__file__).parents[2]
EVIDENCE = (ROOT / "docs/explanation/evidence.md").read_text(encoding="utf-8")
README = (ROOT / "README.md").read_text(encoding="utf-8")


def models():
    from tautolog_spec.models import MODULES, load

    return [load(name) for name in MODULES]


def proved():
    return [model for model in models() if model.proved]


def bugs():
    from tautolog_spec.bugs import BUGS

    return BUGS


def recorded():
    return list((ROOT / "tests/conformance/recorded").glob("*.json"))


def clients():
    with gzip.open(ROOT / "tests/fixtures/frames/frames.jsonl.gz", "rt", encoding="utf-8") as frames:
        return {json.loads(line)["client"] for line in frames} - {"synthetic"}


@pytest.mark.parametrize(
    ("sentence", "counted"),
    [
        (r"(\d+) conversations", recorded),
        (r"requests of (\d+) clients and brokers", clients),
        (r"\[(\d+) models\]", models),
        (r"(\d+) of them are proved", proved),
        (r"lists (\d+) bugs", bugs),
    ],
)
def test_figures_in_the_docs_are_correct(sentence, counted):
    (found,) = re.findall(sentence, EVIDENCE)
    assert int(found) == len(counted())


def test_headline_figures_are_those_of_the_benchmarks():
    start, memory = re.search(r"starts in (\S+ s) and needs (\d+) MB", README).groups()
    published = results.load(publish.PUBLISHED)
    if "start" not in published:
        pytest.skip("the start is not measured")
    ordinary = [row for row in rows() if row.table == ONE and row.name != "slow-neighbours"]
    assert float(start.removesuffix(" s")) == pytest.approx(published["start"].series[OURS].spread("s").median, rel=0.1)
    assert int(memory) == pytest.approx(tables.largest_memory_mb(ordinary, published, OURS), rel=0.1)


def test_figures_of_kafkas_own_tests_are_those_of_their_table():
    page = (ROOT / "docs/reference/compatibility.md").read_text(encoding="utf-8")
    rows = re.findall(r"(?m)^\| ([^|]+) \| [\d,]+ \| [\d,]+ \| ([\d,]+) \|$", page)
    counts = {title: int(count.replace(",", "")) for title, count in rows}
    total = counts.pop("**all**")
    assert sum(counts.values()) == total
    cannot_run = counts["reads the broker's internals"] + counts["needs what Tautolog lacks"]
    (figures,) = re.findall(r"own ([\d,]+) broker tests\S+ ([\d,]+) pass\s+unchanged; ([\d,]+)", README)
    assert figures == (f"{total:,}", f"{counts['passed unchanged']:,}", f"{cannot_run:,}")


def test_rule_in_the_tutorial_is_that_of_the_model():
    tutorial = (ROOT / "docs/tutorial/prove-and-break-a-rule.md").read_text(encoding="utf-8")
    path, excerpt = re.search(r"model of replication \(`(\S+)`\).*?```python\n(.*?)```", tutorial, re.DOTALL).groups()
    assert excerpt in (ROOT / path).read_text(encoding="utf-8")
