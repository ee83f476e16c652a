"""Project rules that no linter checks: words, versions, commands."""

from __future__ import annotations

import ast
import importlib
import re
import subprocess
import sys
from collections import Counter
from pathlib import Path

import pytest

from support.sizes import every

ROOT = Path(__file__).parents[2]
FORBIDDEN = re.compile(r"\b(TODO|FIXME|XXX|HACK)\b|raise NotImplementedError|pragma: no cover")
IGNORES = re.compile(r"#\s*(?:noqa|type: ignore)\b(?!(?:: [A-Z0-9, ]+|\[[a-z, -]+\])  # \S)")
UNCLEAR_NAMES = {
    **dict.fromkeys(("judge", "judges", "judged"), "check, checker"),
    **dict.fromkeys(("accused", "museum", "exhibit"), "broker, bug"),
    **dict.fromkeys(("crew", "crowd", "keeper"), "operators, members, model_based"),
    **dict.fromkeys(("bury", "buried"), "delete, dead_letter"),
    **dict.fromkeys(("door", "dress", "essay", "told"), "a name that says what the thing does"),
}
"""Metaphors that no name may contain -> what to write."""
SELF = Path(__file__)


def tracked(*suffixes: str) -> list[Path]:
    listed = subprocess.run(["git", "ls-files"], cwd=ROOT, capture_output=True, text=True, check=True).stdout.split(
        "\n"
    )
    paths = [ROOT / name for name in listed if name.endswith(suffixes)]
    return [path for path in paths if path.is_file()]


def test_no_forbidden_words():
    found = [
        f"{path.relative_to(ROOT)}:{number}: {line.strip()}"
        for path in tracked(".py", ".md", ".toml", "Makefile")
        if path != SELF
        for number, line in enumerate(path.read_text(encoding="utf-8").split("\n"), 1)
        if FORBIDDEN.search(line)
    ]
    assert found == []


def test_every_ignored_warning_has_a_reason():
    found = [
        f"{path.relative_to(ROOT)}:{number}"
        for path in tracked(".py")
        if path != SELF
        for number, line in enumerate(path.read_text(encoding="utf-8").split("\n"), 1)
        if IGNORES.search(line)
    ]
    assert found == []


@pytest.mark.parametrize(
    ("line", "bare"),
    [
        ("x  # noqa", True),
        ("x  # noqa: A002", True),
        ("x  # type: ignore[misc]", True),
        ("x  # noqa: A002, S101  # the field's own word", False),
        ("x  # type: ignore[attr-defined]  # untyped", False),
    ],
)
def test_ignored_warning_without_reason_is_found(line, bare):
    assert (IGNORES.search(line) is not None) is bare


@pytest.mark.slow
def test_every_module_has_a_docstring():
    bare = [
        str(p.relative_to(ROOT))
        for p in tracked(".py")
        if "/tests/" not in str(p) and not ast.get_docstring(ast.parse(p.read_text(encoding="utf-8")))
    ]
    assert bare == []


def unclear_names(module: str, source: str) -> list[str]:
    """Names of the module, its classes and its functions that contain a banned word."""
    if not with_banned_words([module, *re.findall(r"(?:def|class)\s+(?=(\w+))", source)]):
        return []  # most files, which saves the time to parse them
    kinds = ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef
    return with_banned_words([module, *(node.name for node in ast.walk(ast.parse(source)) if isinstance(node, kinds))])


def with_banned_words(names: list[str]) -> list[str]:
    words = {name: re.sub("([a-z0-9])([A-Z])", r"\1_\2", name).lower().split("_") for name in names}
    return [f"{name}: write {UNCLEAR_NAMES[word]}" for name in names for word in words[name] if word in UNCLEAR_NAMES]


@pytest.mark.slow
def test_names_are_plain():
    found = {
        str(path.relative_to(ROOT)): unclear_names(path.stem, path.read_text(encoding="utf-8"))
        for path in tracked(".py")
        if path.relative_to(ROOT).parts[0] != "tests"
    }
    assert {name: names for name, names in found.items() if names} == {}


def test_unclear_names_are_found():
    source = "class BugMuseum:\n    def _judge(self): ...\n\ndef adjudge(): ...\n"
    found = unclear_names("report", source)
    assert found == ["BugMuseum: write broker, bug", "_judge: write check, checker"]


def test_no_package_has_two_classes_of_one_name():
    imitated = ROOT / "reference/tautolog/testing/simulation/runtime/confluent"  # it needs the library's names
    classes = Counter(
        (package.name, name)
        for package in [*ROOT.glob("reference/tautolog/*/"), *ROOT.glob("*/tautolog_*/")]
        for path in package.rglob("*.py")
        if path.parent != imitated and path.parent.name != "messages"  # those are generated
        for name in re.findall(r"^class (\w+)", path.read_text(encoding="utf-8"), re.MULTILINE)
    )
    del classes["worker", "Migration"]  # Django requires this name in each migration
    assert [one for one, count in classes.items() if count > 1] == [("testing", "Kafka")]  # a release has both


def test_every_api_module_defines_its_versions():
    from tautolog.core import api

    folder = ROOT / "reference" / "tautolog" / "core" / "api"
    files = {p.stem for p in folder.glob("*.py") if not p.stem.startswith("_")}
    served = {*api.OF_OPERATORS, *api.CLIENTS, *api.CONTROLLER, *api.OF_CONTROLLER, *api.OF_MEMBERS}
    assert served == files
    for name in served:
        module = importlib.import_module(f"tautolog.core.api.{name}")
        first, last = api.handler_of(name).lowest, api.handler_of(name).last
        assert name in api._AT_START or not {"VERSIONS", "ADVERTISED_SINCE"} & vars(module).keys(), name
        span = str(first) if first == last else f"{first}-{last}"
        assert span in (module.__doc__ or ""), f"{name}: its docstring does not name versions {span}"


def readme_commands() -> list[str]:
    text = (ROOT / "README.md").read_text(encoding="utf-8")
    return re.findall(r"(?:^|`)(make [a-z]+|tautolog [a-z]+)", text, re.MULTILINE)


def test_readme_commands_exist():
    from tautolog.cli.main import COMMANDS

    targets = set(re.findall(r"^([a-z]+):", (ROOT / "Makefile").read_text(encoding="utf-8"), re.MULTILINE))
    commands = readme_commands()
    assert "make run" in commands
    assert "make test" in commands
    for command in commands:
        tool, name = command.split()
        assert name in (targets if tool == "make" else COMMANDS), command


def test_every_command_has_help():
    from click.testing import CliRunner

    from tautolog.cli.main import COMMANDS, tautolog

    for name in COMMANDS:
        result = CliRunner().invoke(tautolog, [name, "--help"])
        assert result.exit_code == 0, (name, result.output)
        assert not re.search(r"\\b|\w\.\.\.$", result.output, re.MULTILINE), (
            "a sentence is cut, or a control character is visible"
        )


def test_links_in_the_docs_exist():
    missing = []
    for page in tracked(".md"):
        targets = re.findall(r"\]\(([^)#:]+)(?:#[^)]*)?\)", page.read_text(encoding="utf-8"))
        missing += [
            f"{page.relative_to(ROOT)} -> {target}" for target in targets if not (page.parent / target).exists()
        ]
    assert missing == []


@pytest.mark.parametrize(
    ("line", "code"),
    [
        ("import time\n\nNOW = time.time()\n", "TID251"),
        ("import random\n", "TID251"),
        ("import uuid\n", "TID251"),
        ("def f(x):\n    return x\n", "ANN001"),
    ],
)
def test_ruff_refuses_clocks_and_random_numbers_in_the_core(line, code):
    command = [
        sys.executable,
        "-m",
        "ruff",
        "check",
        "--no-cache",
        "--stdin-filename",
        "reference/tautolog/core/probe.py",
        "-",
    ]
    result = subprocess.run(command, cwd=ROOT, input=line, capture_output=True, text=True, check=False)
    assert result.returncode == 1
    assert code in result.stdout


@pytest.mark.slow
@pytest.mark.parametrize(
    "line",
    every(4, ["import tautolog.net\n", "import time\n", "from tautolog.protocol import codec\n", "import asyncio\n"]),
)
def test_import_contracts_refuse_wrong_imports(line, tmp_path):
    import shutil

    for name in ("spec", "reference", "checkers"):
        shutil.copytree(ROOT / name, tmp_path / name, ignore=shutil.ignore_patterns("__pycache__"))
    shutil.copy(ROOT / "pyproject.toml", tmp_path)
    core = tmp_path / "reference" / "tautolog" / "core" / "runtime" / "timers.py"
    core.write_text(core.read_text(encoding="utf-8") + "\n" + line, encoding="utf-8")
    path = ":".join(str(tmp_path / name) for name in ("spec", "reference", "checkers"))
    command = [str(Path(sys.executable).with_name("lint-imports")), "--no-cache"]
    result = subprocess.run(
        command,
        cwd=tmp_path,
        env={"PYTHONPATH": path, "PATH": "/usr/bin:/bin"},
        capture_output=True,
        text=True,
        check=False,
    )
    assert result.returncode == 1, result.stdout + result.stderr
    assert "BROKEN" in result.stdout
