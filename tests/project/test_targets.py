"""`.ci/run` runs each test function, each guide and each proof. Only the tests with a live Apache Kafka are left to the night."""

import importlib
import re
import shlex
import subprocess
import tomllib
from pathlib import Path

import pytest

from support import quick
from tautolog_spec.models import MODULES, load

ROOT = Path(__file__).parents[2]
SETTINGS = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["tool"]["pytest"]["ini_options"]
LIVE_KAFKA = re.compile(
    r"ApacheKafka|servers import apache_kafka|need_kafka|class_path|run_with_kafka|\"Apache Kafka\""
)


def make(*arguments):
    command = ["make", "--dry-run", "--assume-old=.venv/.ready", *arguments, "ARGS="]
    return subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=True).stdout


def selection(target):
    """The expression of markers with which a target runs pytest. Nothing else in its command may leave tests out."""
    (line,) = (line for line in make(target).splitlines() if "-m pytest" in line)
    *options, flag, expression = shlex.split(line.partition("-m pytest")[2])
    assert flag == "-m"
    harmless = r"-n\w+|-r\w+|--(maxprocesses|dist|durations|cpu-times|timeout|failures|rerun)"
    assert [one for one in options if not re.match(harmless, one)] == []
    return expression


def cases(module, function):
    """The cases of a test with one mark `parametrize`."""
    marks = getattr(importlib.import_module(module), function).pytestmark
    (values,) = (mark.args[1] for mark in marks if mark.name == "parametrize")
    return set(values)


def test_ci_leaves_out_only_apache_kafka_and_allows_no_skip():
    assert selection("nightly-kafka") == "apache_kafka"
    assert (selection("test"), selection("test-slow")) == (quick.SELECTION, quick.SLOW_SELECTION)
    assert (quick.SELECTION, quick.SLOW_SELECTION) == ("not slow and not apache_kafka", "slow and not apache_kafka")
    calls = re.findall(r'make (\S+) ARGS="--no-skips \$sample (\S*) ?\$\*"', (ROOT / ".ci/run").read_text("utf-8"))
    assert calls == [("test", ""), ("test-slow", "$forking"), ("test-slow", "--ignore=$forking")]
    assert not re.search(r"(^| )(-[km]|--ignore|--deselect)", SETTINGS["addopts"])


def test_no_guide_proof_or_conversation_is_sampled():
    always = ("tests/interop/docs/*.py", "tests/unit/modelcheck/test_model_proofs.py", "tests/conformance/test_*.py")
    paths = [path for pattern in always for path in ROOT.glob(pattern)]
    assert [path for path in paths if "@sweep(" in path.read_text("utf-8")] == []


def test_ci_runs_seeds_in_the_installation_of_the_readme():
    (extras,) = set(re.findall(r"pip install ('\.\[.*\]')", (ROOT / "README.md").read_text("utf-8")))
    assert re.search(rf"{re.escape(extras)}\n.*tautolog simulate", make("test-installs"))
    assert "make test-installs" in (ROOT / ".ci/run").read_text("utf-8")


def test_no_test_loses_all_its_cases_at_the_small_size():
    assert SETTINGS["empty_parameter_set_mark"] == "fail_at_collect"


def test_each_test_function_is_in_a_file_that_pytest_collects():
    sources = {path: path.read_text("utf-8") for path in (ROOT / "tests").rglob("*.py") if "fixtures" not in path.parts}
    with_tests = [path for path, text in sources.items() if re.search(r"(?m)^(async )?def test_", text)]
    assert [path for path in with_tests if not path.name.startswith("test_") or "support" in path.parts] == []


def test_only_test_files_have_the_marks_that_make_a_test_slow():
    """`make test-slow` chooses its files by their text, so it would miss a test whose mark comes from another file."""
    others = [path for path in (ROOT / "tests").rglob("*.py") if not path.name.startswith("test_")]
    marking = [path for path in others if re.search(r"mark\.(slow|quick)", path.read_text("utf-8"))]
    assert marking == [ROOT / "tests/support/quick.py"]


def test_only_tests_with_apache_kafka_have_its_marker():
    sources = {path: path.read_text("utf-8") for path in (ROOT / "tests").rglob("*.py") if path != Path(__file__)}
    assert [path for path, text in sources.items() if "mark.apache_kafka" in text and not LIVE_KAFKA.search(text)] == []


def test_each_guide_runs():
    guides = {ROOT / "README.md", *ROOT.glob("docs/tutorial/*.md"), *ROOT.glob("docs/how-to/*.md")}
    references = {ROOT / "docs/reference/models.md", ROOT / "docs/reference/traces.md"}
    assert cases("interop.docs.test_pages", "test_page_works_from_top_to_bottom") == guides | references


@pytest.mark.slow
def test_each_proof_runs():
    proved = {name for name in MODULES if load(name).proved}
    assert cases("unit.modelcheck.test_model_proofs", "test_every_obligation_is_proved") == proved


def test_workflow_schedules_each_nightly_target():
    targets = re.findall(r"(?m)^(nightly[a-z-]*):", (ROOT / "Makefile").read_text("utf-8"))
    (scheduled,) = re.findall(r"target: \[(.*)\]", (ROOT / ".github/workflows/nightly.yml").read_text("utf-8"))
    assert scheduled.split(", ") == [*targets, "kafka-tests", "test-image", "docs"]


def test_demo_installs_only_the_extra_of_the_worker():
    commands = make("--always-make", "run")
    assert re.findall(r"--editable (.*)", commands) == ['".[worker]"']
    assert "--group" not in commands
