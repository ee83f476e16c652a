"""No test falls between the targets of the Makefile, and CI runs each target."""

import re
import subprocess
from pathlib import Path

ROOT = Path(__file__).parents[2]


def make(*arguments):
    return subprocess.run(["make", *arguments], cwd=ROOT, capture_output=True, text=True, check=True).stdout


def test_each_test_file_belongs_to_one_nightly_part():
    commands = make("--dry-run", "--assume-old=.venv/.ready", "nightly")
    folders = [word for line in commands.splitlines() if "-m pytest" in line for word in line.split()]
    for path in (ROOT / "tests").rglob("test_*.py"):
        name = path.relative_to(ROOT)
        if name.parts[1] != "project":
            assert sum(name.is_relative_to(folder) for folder in folders) == 1, name


def test_workflow_schedules_each_nightly_part():
    (parts,) = re.findall(r"(?m)^NIGHTLY := (.*)", make("--print-data-base", "--dry-run", "clean"))
    (scheduled,) = re.findall(r"part: \[(.*)\]", (ROOT / ".github/workflows/nightly.yml").read_text())
    assert [f"nightly-{part}" for part in scheduled.split(", ")] == parts.split()
