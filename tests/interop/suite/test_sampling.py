"""`--sample` runs two cases of each sweep, a case of each store, and all other tests."""

import subprocess
import sys
from collections import defaultdict
from pathlib import Path

import pytest

from support import nightly_tests, sizes

TESTS = Path(__file__).parents[2]
SOURCE = """
import types, pytest
from support.sizes import sweep

@sweep()
@pytest.mark.parametrize("seed", range(30))
def test_seeds(seed): ...

@pytest.fixture(params=["memory", "redis", "sqlite"])
def store(request): ...

@sweep(each=["store", "case.client"])
@pytest.mark.parametrize("case", [types.SimpleNamespace(client=[n % 2], size=n) for n in range(10)], ids=range(10))
def test_stores(store, case): ...

@pytest.mark.parametrize("bug", range(5))
def test_bugs(bug): ...
"""


@pytest.fixture
def project(tmp_path, monkeypatch):
    monkeypatch.delenv(sizes.VARIABLE, raising=False)
    monkeypatch.chdir(tmp_path)
    (tmp_path / "tests").mkdir()
    (tmp_path / "pytest.ini").write_text(f"[pytest]\npythonpath = {TESTS}\n")
    (tmp_path / "tests/conftest.py").write_bytes((TESTS / "conftest.py").read_bytes())
    (tmp_path / "tests/test_it.py").write_text(SOURCE)
    return tmp_path


def run(*options):
    command = [sys.executable, "-m", "pytest", "-rp", *options, "tests"]
    return subprocess.run(command, capture_output=True, text=True, check=False)


def cases(done):
    passed = defaultdict(set)
    for line in done.stdout.splitlines():
        if line.startswith("PASSED"):
            name, _, case = line.partition("::")[2].partition("[")
            passed[name].add(case.removesuffix("]"))
    return passed


def test_key_chooses_the_cases_and_the_printed_option_repeats_them(project):
    first = run("--sample=abc")
    chosen = cases(first)
    assert (len(chosen["test_seeds"]), len(chosen["test_bugs"])) == (2, 5)
    stores, numbers = zip(*(case.split("-") for case in chosen["test_stores"]), strict=True)
    assert set(stores) == {"memory", "redis", "sqlite"}
    assert {int(number) % 2 for number in numbers} == {0, 1}
    assert len(stores) <= 4
    (option,) = (word for word in first.stdout.split() if word.startswith("--sample"))
    assert cases(run(option, "-n2")) == chosen
    assert cases(run("--sample=abd"))["test_seeds"] != chosen["test_seeds"]


def test_all_cases_run_without_the_option_and_the_night_finds_the_sweeps(project):
    assert " 65 passed" in run().stdout
    names = [test.name.partition("::")[2] for test in nightly_tests.find(project / "tests")]
    assert names == ["test_seeds", "test_stores"]


def test_misspelt_parameter_is_refused(project):
    (project / "tests/test_it.py").write_text(SOURCE.replace('each=["store"', 'each=["stores"'))
    assert "names 'stores', which is no parameter" in run("--sample=abc").stderr
