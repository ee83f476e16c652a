"""The extra `testing` installs what `tautolog.testing` imports."""

import ast
import re
import sys
import tomllib
from pathlib import Path

import pytest
from packaging.requirements import Requirement

from tautolog.testing.simulation.runtime.libraries import is_common

ROOT = Path(__file__).parents[2]
OF_OTHERS = {"confluent_kafka", "coverage", "redis"}
"""Only an application that has confluent-kafka needs its simulated form, only a project that measures has coverage, and fakeredis brings redis."""


@pytest.mark.slow
def test_each_imported_library_is_a_dependency():
    project = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]
    installed = {Requirement(one).name for one in project["dependencies"] + project["optional-dependencies"]["testing"]}
    imported = set()
    for folder in ("testing", "local"):
        for path in (ROOT / "reference" / "tautolog" / folder).rglob("*.py"):
            for node in ast.walk(ast.parse(path.read_text(encoding="utf-8"))):
                if isinstance(node, ast.Import):
                    imported |= {one.name for one in node.names}
                elif isinstance(node, ast.ImportFrom):
                    imported.add(node.module)
    libraries = {name.partition(".")[0] for name in imported if not name.startswith("tautolog")}
    libraries = {"kafka-python" if name == "kafka" else name for name in libraries - sys.stdlib_module_names}
    assert libraries - OF_OTHERS - installed == set()


def test_parts_of_the_worker_for_a_library_start_afresh_with_it():
    """One that all simulated hosts had in common would work with another copy of the library than the application."""
    found = set()
    for path in (ROOT / "reference/tautolog/worker").rglob("*.py"):
        if re.search(r"^(from|import) (django|sqlalchemy)\b", path.read_text(encoding="utf-8"), re.MULTILINE):
            found.add(".".join(path.relative_to(ROOT / "reference").with_suffix("").parts))
    assert "tautolog.worker.sqlalchemy" in found
    assert list(filter(is_common, found)) == []
