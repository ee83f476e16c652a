"""The runbook has one remedy for each kind of problem that `tautolog cluster health` reports, and for no other."""

import inspect
import re
from pathlib import Path

from tautolog.client import health
from tautolog.net.monitor.health import SEVERITIES

RUNBOOK = Path(__file__).parents[2] / "docs" / "how-to" / "runbook.md"
KINDS = SEVERITIES | {"unreachable": "error", "hanging-transaction": "error", "not-checked": "unknown"}
"""The kinds that the metrics count, and those that only the command finds."""


def test_table_has_each_kind_once_with_its_severity():
    table = RUNBOOK.read_text("utf-8").partition("| kind | what to do |\n|---|---|\n")[2].partition("\n\n")[0]
    listed = []
    for row in table.splitlines():
        _, kinds, remedy, _ = row.split("|")
        assert remedy.strip(), row
        listed += [(kind, mark or "error") for kind, mark in re.findall(r"`(.+?)`(?: \((\w+)\))?", kinds)]
    assert sorted(listed) == sorted(KINDS.items())


def test_command_makes_no_other_kinds():
    """A kind follows a severity or has a hyphen. `SEVERITIES` has those that brokers report about themselves."""
    source = inspect.getsource(health)
    made = {*re.findall(r'Severity\.\w+,\s+"([a-z-]+)"', source), *re.findall(r'"([a-z]+(?:-[a-z]+)+)"', source)}
    assert {"moving", "voter-silent"} <= made <= KINDS.keys()
