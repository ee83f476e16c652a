"""`make test` and `make test-slow` divide the tests between them, as the marks `slow` and `quick` say."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

from support import quick

TESTS = Path(__file__).parents[2]
SLOW_FILE = "import pytest\npytestmark = pytest.mark.slow\n"
SOURCE = """
import pytest

def test_unmarked(): ...

@pytest.mark.quick
def test_plain_path(): ...

@pytest.mark.quick("sqlite")
@pytest.mark.parametrize("store", ["sqlite", "redis"])
def test_stores(store): ...
"""


def collect(folder, selection, files):
    (folder / "pytest.ini").write_text(f"[pytest]\npythonpath = {TESTS}\nmarkers = slow\n")
    for name, text in {"conftest.py": (TESTS / "conftest.py").read_text("utf-8"), **files}.items():
        (folder / "tests" / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / "tests" / name).write_text(text, "utf-8")
    command = [sys.executable, "-m", "pytest", "--collect-only", "-q", "-m", selection]
    return subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False)


def test_each_test_is_quick_or_slow(tmp_path):
    files = {"test_plain.py": SOURCE, "test_slow.py": SLOW_FILE + SOURCE, "interop/test_real.py": SOURCE}

    def selected(selection):
        return set(re.findall(r"test_(\w+)\.py::test_(.+)", collect(tmp_path, selection, files).stdout))

    names = ["plain", "slow", "real"]
    marked = {(name, test) for name in names for test in ("plain_path", "stores[sqlite]")}
    assert selected(quick.SELECTION) == {("plain", "unmarked"), *marked}
    assert selected(quick.SLOW_SELECTION) == {
        ("slow", "unmarked"),
        ("real", "unmarked"),
        *((name, "stores[redis]") for name in names),
    }


def test_mark_for_a_case_that_does_not_exist_is_an_error(tmp_path):
    done = collect(tmp_path, quick.SELECTION, {"test_it.py": SOURCE.replace('["sqlite",', '["SQLite",')})
    assert done.returncode == pytest.ExitCode.INTERRUPTED
    assert "test_stores has no case 'sqlite'" in done.stdout
