"""The demo holds, and its verdict is 'violated' for a broker with a defect."""

from __future__ import annotations

import inspect
import json
import re
import subprocess
import sys
from pathlib import Path

import pytest

from support.served import wait_for
from support.sizes import size
from tautolog.demo import defects
from tautolog.demo.breaks import BREAKS

TAUTOLOG = [Path(sys.executable).with_name("tautolog")]


def demo(*arguments, folder):
    command = [*TAUTOLOG, "demo", *arguments]
    return subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=600, check=False)


def running_processes(folder):
    found = []
    for process in Path("/proc").glob("[0-9]*/cmdline"):
        try:
            command = process.read_bytes()
        except OSError:
            continue
        if str(folder).encode() in command:
            found.append(command)
    return found


def with_modules_of_a_user(folder):
    """Fill a folder with files that have the names of Python's modules."""
    for name in sys.stdlib_module_names:
        (folder / f"{name}.py").write_text(f"raise SystemExit('the {name}.py of the user has run')", encoding="utf-8")
    return folder


@pytest.fixture(scope="module", params=size(["1"], ["1", "3"]))
def finished_demo(request, tmp_path_factory):
    """`make run` and the test of the tutorial already run the demo with three brokers."""
    folder = with_modules_of_a_user(tmp_path_factory.mktemp("demo"))
    return folder, demo("--brokers", request.param, "--out", str(folder / "out"), folder=folder)


def test_demo_holds(finished_demo):
    _, result = finished_demo
    assert result.returncode == 0, result.stdout + result.stderr
    assert "verdict: holds" in result.stdout
    assert re.search(r"acknowledged +6000 orders", result.stdout)
    assert re.search(r"lost +0\b", result.stdout)


def test_demo_writes_a_history_with_its_faults(finished_demo):
    folder, _ = finished_demo
    events = [json.loads(line) for line in (folder / "out" / "history.jsonl").read_text(encoding="utf-8").splitlines()]
    assert [event["f"] for event in events if event["process"] == "nemesis"] == ["kill", "restart"]
    assert events[-1]["f"] == "final-read"
    sent = [event["value"] for event in events if event["f"] == "send" and event["type"] == "ok"]
    assert sum(map(len, sent)) == 6000


def test_demo_writes_a_page_without_external_links(finished_demo):
    folder, _ = finished_demo
    page = (folder / "out" / "history.html").read_text(encoding="utf-8")
    links = re.findall(r"https?://[^\s\"'<>]*", page)
    assert all(link.startswith("http://www.w3.org/") for link in links), links


def test_demo_ends_all_its_processes(finished_demo):
    folder, _ = finished_demo
    assert running_processes(folder) == []


def test_no_process_outlives_a_killed_demo(tmp_path):
    history = tmp_path / "out" / "history.jsonl"
    with subprocess.Popen([*TAUTOLOG, "demo", "--brokers", "1", "--out", tmp_path / "out"]) as process:
        try:
            wait_for(lambda: history.exists() and b'"assigned"' in history.read_bytes())
            # Else the search below would find nothing because it is blind, not because all have ended.
            assert any(b"\0work\0" in command for command in running_processes(tmp_path))
        finally:
            process.kill()
    wait_for(lambda: running_processes(tmp_path) == [])


@pytest.mark.parametrize("name", size(["unsynced-ack"], sorted(BREAKS)))
def test_each_injected_defect_is_found(name, tmp_path):
    result = demo("--out", str(tmp_path / "out"), "--break", name, folder=with_modules_of_a_user(tmp_path))
    assert result.returncode == 1, result.stdout + result.stderr
    assert "verdict: violated" in result.stdout
    assert running_processes(tmp_path) == []


@pytest.mark.parametrize("name", BREAKS)
def test_each_defect_takes_the_arguments_of_the_methods_that_it_replaces(name, monkeypatch):
    replaced = []
    monkeypatch.setattr(defects, "_replace", lambda kind, **methods: replaced.append((kind, methods)))
    defects.DEFECTS[name]()
    ((kind, methods),) = replaced
    assert methods
    for method, defective in methods.items():  # `bind` raises TypeError if the parameters do not fit
        inspect.signature(defective).bind(*inspect.signature(getattr(kind, method)).parameters)


def test_folder_with_other_files_is_refused_and_not_changed(tmp_path):
    precious = tmp_path / "data" / "thesis.txt"
    precious.parent.mkdir()
    precious.write_text("ten years of work", encoding="utf-8")
    result = demo("--out", ".", folder=tmp_path)
    assert precious.exists()
    assert (result.returncode, result.stderr.count("\n")) == (64, 1)
    assert list(tmp_path.iterdir()) == [precious.parent]


def test_defect_option_needs_a_single_broker(tmp_path):
    result = demo("--break", "unsynced-ack", "--brokers", "3", folder=tmp_path)
    assert (result.returncode, result.stderr.count("\n")) == (64, 1)


def test_unknown_defect_is_refused(tmp_path):
    result = demo("--break", "nonsense", folder=tmp_path)
    assert result.returncode == 64
    assert result.stderr.count("\n") == 1
    assert "unsynced-ack" in result.stderr


def test_help_lists_the_defects(tmp_path):
    assert set(BREAKS) == set(defects.DEFECTS)
    text = "".join(demo("--help", folder=tmp_path).stdout.split())
    assert all(name in text for name in BREAKS)
