"""`make nightly` and the options of long runs, on a small project with the `conftest.py` of this one."""

import re
import shlex
import signal
import subprocess
import sys
from pathlib import Path

import pytest

import nightly
from support import nightly_tests, reports, sizes
from support.nightly_turns import Queue
from support.served import is_alive, wait_for

TESTS = Path(__file__).parents[2]
SOURCE = """
import pathlib, time, pytest
from support.sizes import needs_minutes, seeds, size

LIMIT = size(1, 2)

def limit():
    return LIMIT

def test_same_at_night(size="no server"):
    pytest.skip(size)

@pytest.mark.parametrize("seed", seeds(1, 2))
def test_fails_at_night(seed):
    assert seed % 2 == 0

def test_never_ends():
    pathlib.Path("begun").touch()
    time.sleep(100 * limit())

@needs_minutes(30)
def test_long():
    pass
"""


@pytest.fixture
def project(tmp_path, monkeypatch):
    monkeypatch.delenv(sizes.VARIABLE, raising=False)
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.chdir(tmp_path)
    (tmp_path / "tests").mkdir()
    (tmp_path / "pytest.ini").write_text(f"[pytest]\npythonpath = {TESTS}\n")
    (tmp_path / "tests/conftest.py").write_bytes((TESTS / "conftest.py").read_bytes())
    (tmp_path / "tests/test_it.py").write_text(SOURCE)
    return tmp_path


def test_tests_that_depend_on_a_size_are_found(project):
    found = {
        test.name.removeprefix("tests/test_it.py::"): test.minutes for test in nightly_tests.find(project / "tests")
    }
    assert found == {"test_fails_at_night": 0, "test_never_ends": 0, "test_long": 30}


def test_night_names_its_failure_and_stops_a_test_when_the_time_is_over(project, monkeypatch):
    tests = nightly_tests.find(project / "tests")
    (project / "queue").write_text("".join(f"{test.name}\n" for test in tests))
    monkeypatch.setattr(nightly.Night, "left_s", lambda _: 0 if (project / "begun").exists() else 60)
    night = nightly.Night(tests, project, 600, Queue(project / "queue", [test.name for test in tests]))
    night.run(1)
    assert night.summary().splitlines()[:2] == [
        "turns: 0 passed, 1 failed, 0 skipped, 1 stopped",
        "1 of 3 tests had a whole turn",
    ]
    (command,) = night.repeats
    command = command.replace(".venv/bin/python", shlex.quote(sys.executable))
    again = subprocess.run(["sh", "-c", command], capture_output=True, text=True, check=False)
    assert " 1 failed in " in again.stdout


SEARCH = """
import pytest
from support.sizes import nightly_search, seeds

@nightly_search("seeds of it")
@pytest.mark.parametrize("seed", seeds(1, 4))
def test_search(seed):
    assert seed % 4

def test_first(): seeds(1)
def test_second(): seeds(1)
"""


def test_night_counts_the_cases_of_a_search_and_the_next_one_continues_its_queue(project, monkeypatch, capsys):
    (project / "tests/test_it.py").write_text(SEARCH)
    monkeypatch.setattr(nightly.Night, "left_s", lambda night: 60 if len(night.turns) < 2 else 0)
    queued = set()
    for _ in range(2):
        assert nightly.main(["--minutes", "1", "--jobs", "1"], project / "tests") == 1
        output = capsys.readouterr().out
        queued.update(re.findall(r"(?m)^passed .*::(\w+)$", output))
        summary = output.partition("turns: 1 passed, 1 failed")[2]
        assert "\nseeds of it: 3 passed, 1 failed\n" in summary
        assert re.search(r"repeat it: TAUTOLOG_TEST_SEED=\d+ .*::test_search\[\d+\]'\n$", summary)
    assert queued == {"test_first", "test_second"}
    assert (project / "cache/tautolog/nightly-queue.txt").exists()


FAILS_AND_HANGS = """
import os, pathlib, time, pytest
from support.sizes import seeds

@pytest.fixture
def broken():
    yield
    raise ValueError("planted")

def test_fails(broken):
    assert not seeds(1)

def test_hangs():
    pathlib.Path("draft").write_text(str(os.getpid()))
    os.rename("draft", "pid")
    time.sleep(100 * len(seeds(1)))
"""


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL], ids=["terminated", "killed"])
def test_night_that_is_ended_has_printed_its_failure_and_leaves_no_turn_behind(project, number):
    (project / "tests/test_it.py").write_text(FAILS_AND_HANGS)
    (project / "queue").write_text("tests/test_it.py::test_fails\ntests/test_it.py::test_hangs\n")
    program = f"import nightly, pathlib, sys; sys.exit(nightly.main(folder=pathlib.Path({str(project)!r}, 'tests')))"
    command = [sys.executable, "-c", program, "--minutes=2", "--jobs=1", f"--queue={project / 'queue'}"]
    with subprocess.Popen(command, cwd=TESTS, stdout=subprocess.PIPE, text=True) as night:
        assert wait_for((project / "pid").exists)
        night.send_signal(number)
        turns, _, summary = night.communicate()[0].partition("turns: 0 passed, 1 failed, 0 skipped, 1 stopped")
    assert reports.REPEAT in turns
    if number == signal.SIGTERM:
        assert (night.returncode, summary.count(reports.REPEAT)) == (1, 1)
        assert "the night was interrupted" in summary
    assert wait_for(lambda: not is_alive(int((project / "pid").read_text())))
    assert (project / "queue").read_text().startswith("tests/test_it.py::test_hangs\n")


@pytest.mark.parametrize(("passes", "code"), [(False, 1), (True, 2)])
def test_turn_counts_if_the_queue_can_no_longer_be_saved(project, monkeypatch, capsys, passes, code):
    source = f"def test_it(): os.remove('queue'); os.mkdir('queue'); assert size({passes}, {passes})"
    (project / "tests/test_it.py").write_text(f"import os\nfrom support.sizes import size\n{source}")
    monkeypatch.setattr(nightly.Night, "left_s", lambda night: 0 if night.turns else 60)
    assert nightly.main(["--minutes=1", "--jobs=1", "--queue=queue"], project / "tests") == code
    summary = capsys.readouterr().out.partition("\nturns: ")[2]
    assert "the queue could not be saved" in summary
    assert (reports.REPEAT in summary) != passes


def test_skip_fails_in_ci_and_the_small_size_has_seed_0(project):
    command = [sys.executable, "-m", "pytest", "--no-skips", "--failures-at-once", "-k", "at_night", "tests"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert " 1 failed, 1 passed, " in done.stdout
    at_once = done.stdout.partition("= FAILURES =")[0]
    assert "must not skip a test. Skipped: no server" in at_once
    assert f"{reports.REPEAT}.venv/bin/python -m pytest tests/test_it.py::test_same_at_night\n" in at_once


CHILDREN = """
import subprocess, sys, pytest

BUSY = [sys.executable, "-uc", "import sys, time\\nwhile time.process_time() < 0.4: pass\\nprint(); sys.stdin.read()"]

@pytest.fixture(scope="module")
def server():
    with subprocess.Popen(BUSY, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        yield process.stdout.readline()

def test_running(server):
    pass

def test_ended():
    subprocess.run(BUSY, input=b"")
"""


def test_cpu_times_count_each_child_once_also_while_it_runs(project):
    (project / "tests/test_it.py").write_text(CHILDREN)
    command = [sys.executable, "-m", "pytest", "-n1", "--cpu-times=5", "tests"]
    output = subprocess.run(command, capture_output=True, text=True, check=True).stdout
    of_children = {name: float(time) for time, name in re.findall(r"(?m)^ +[\d.]+ +([\d.]+)  (tests.*)", output)}
    assert 0.3 < of_children["tests/test_it.py::test_running"] < 0.75
    assert 0.3 < of_children["tests/test_it.py::test_ended"] < 0.75
    assert of_children["tests"] == of_children["tests/test_it.py"] > 0.7


EXAMPLES = """
import pathlib
from hypothesis import given, settings, strategies
from support.draws import drawn

def keep(name, number):
    with pathlib.Path(name).open("a") as file:
        print(number, file=file)

@settings(max_examples=5)
@given(strategies.integers(0, 10**9))
def test_given(number):
    keep("given", number)

@drawn(5)
def test_drawn(draws):
    keep("drawn", draws.below(10**9))
"""


def test_each_night_has_other_examples_and_its_seed_repeats_them(project, monkeypatch):
    (project / "tests/test_it.py").write_text(EXAMPLES)
    assert len(nightly_tests.find(project / "tests")) == 2

    def examples(seed):
        monkeypatch.setenv(sizes.VARIABLE, str(seed))
        subprocess.run([sys.executable, "-m", "pytest", "-Werror", "tests"], capture_output=True, check=True)
        files = [project / "given", project / "drawn"]
        found = [file.read_text() for file in files]
        for file in files:
            file.unlink()
        return found

    first, second, again = map(examples, (1, 2, 1))
    assert first == again
    assert set(first).isdisjoint(second)


SHRINKING = """
import pathlib, time
from hypothesis import given, strategies

seen = []

@given(strategies.integers())
def test_shrinks(number):
    if seen:
        pathlib.Path("begun").touch()
        time.sleep(100)
    seen.append(number)
    raise ValueError("planted")
"""


def test_failure_counts_if_the_time_ends_while_it_shrinks(project, monkeypatch, capsys):
    (project / "tests/test_it.py").write_text(SHRINKING)
    monkeypatch.setattr(nightly.Night, "left_s", lambda _: 0 if (project / "begun").exists() else 60)
    assert nightly.main(["--minutes", "1", "--jobs", "1"], project / "tests") == 1
    turn, _, summary = capsys.readouterr().out.partition("turns: 0 passed, 1 failed, 0 skipped, 0 stopped")
    assert "ValueError: planted" in turn
    assert summary.endswith(" -m pytest tests/test_it.py::test_shrinks\n")


FAILS_ONCE = """
import pytest
from tautolog.local.process import StartError

ERRORS = {
    "lost": AssertionError("record 7 is lost"),
    "never_read": TimeoutError(),
    "port": StartError("the broker has ended:\\ncannot listen on 127.0.0.1:1: address already in use"),
}

@pytest.mark.parametrize("name", list(ERRORS))
def test_it(name):
    if name in ERRORS:
        raise ERRORS.pop(name)
"""


def test_only_a_taken_port_gives_a_test_a_second_run(project):
    (project / "tests/interop").mkdir()
    (project / "tests/interop/test_once.py").write_text(FAILS_ONCE)
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "-rp", "tests/interop"], capture_output=True, text=True, check=False
    )
    assert "PASSED tests/interop/test_once.py::test_it[port]" in done.stdout
    assert "2 failed, 1 passed" in done.stdout
