"""`requirements.lock` has an exact version of each requirement in pyproject.toml."""

import shlex
import sys
import tomllib
from pathlib import Path

import pytest
from packaging.requirements import Requirement

from tautolog.common.extras import how_to_install

ROOT = Path(__file__).parents[2]


def locked():
    lines = (ROOT / "requirements.lock").read_text(encoding="utf-8").splitlines()
    return [Requirement(line) for line in lines if line and not line.lstrip().startswith("#")]


def asked():
    wanted = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))
    project = wanted["project"]
    groups = [
        project["dependencies"],
        *project["optional-dependencies"].values(),
        *wanted["dependency-groups"].values(),
    ]
    return [Requirement(line) for group in groups for line in group]


def test_every_version_is_exact():
    assert [str(pin) for pin in locked() if [part.operator for part in pin.specifier] != ["=="]] == []


def test_locked_versions_satisfy_pyproject():
    versions = {}
    for pin in locked():
        versions.setdefault(pin.name, []).append(next(iter(pin.specifier)).version)
    stale = [
        str(want)
        for want in asked()
        if want.name not in versions or not all(map(want.specifier.contains, versions[want.name]))
    ]
    assert stale == [], "run make update"


@pytest.mark.parametrize(
    ("has_pip", "config", "installer"),
    [
        (True, "uv = 0.14.0", [sys.executable, "-m", "pip", "install"]),
        (False, "uv = 0.14.0", ["uv", "pip", "install", "--python", sys.executable]),
        (False, "", ["pip", "--python", sys.executable, "install"]),
    ],
)
def test_advice_installs_the_requirements_of_each_extra_without_a_clone(
    has_pip, config, installer, tmp_path, monkeypatch
):
    (tmp_path / "pyvenv.cfg").write_text(f"home = /usr/bin\n{config}\n", encoding="utf-8")
    monkeypatch.setattr(sys, "prefix", str(tmp_path))
    monkeypatch.setattr("tautolog.common.extras.find_spec", lambda _: has_pip)
    project = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]
    for extra, requirements in project["optional-dependencies"].items():
        command = shlex.split(how_to_install(extra).split("`")[1])
        assert command[: len(installer)] == installer
        assert set(map(Requirement, command[len(installer) :])) == set(map(Requirement, requirements))
