"""pytest's options for `assert_survives`. It imports nothing heavy, because pytest loads it in every project."""

from __future__ import annotations

import os
import shlex
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import pytest

_configs: list[pytest.Config] = []
"""The configurations of the running sessions. A test can run pytest in its own process."""
_not_tried: dict[str, list[str]] = {}
"""For each test, what its `assert_survives` calls have passed without trying."""
_not_recovered: list[str] = []


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add the options."""
    group = parser.getgroup("programs under faults (Tautolog)")
    group.addoption("--fault-seeds", type=int, metavar="N", help="run each assert_survives with N seeds")
    group.addoption("--fault-seed", type=int, metavar="SEED", help="run each assert_survives only with this seed")


def pytest_configure(config: pytest.Config) -> None:
    """Keep the configuration."""
    import pytest  # noqa: PLC0415  # loaded anyway: this runs in pytest only

    count = config.option.fault_seeds
    if count is not None and (count < 1 or config.option.fault_seed is not None):
        raise pytest.UsageError(f"--fault-seeds {count}: expected a number from 1 on, and no --fault-seed")
    _configs.append(config)
    config.add_cleanup(_configs.pop)  # type: ignore[arg-type]  # pytest ignores the result


def note_passed(not_recovered: list[str], not_tried: list[str]) -> None:
    """Keep these sentences for the summary of the session."""
    if _configs:
        test = os.environ.get("PYTEST_CURRENT_TEST", "").rpartition(" ")[0]
        _not_tried[test] = not_tried
        _not_recovered.extend(f"{test}: {text}" for text in not_recovered)


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Say what the tests that have passed do not prove."""
    if _not_recovered:
        terminalreporter.section("passed without recovery, because of allow='no-recovery'")
        terminalreporter.line("\n".join(_not_recovered))
    _not_recovered.clear()
    if _not_tried and terminalreporter.verbosity >= 0:
        terminalreporter.section("not tried by assert_survives")
        for test, texts in _not_tried.items():
            terminalreporter.line("\n  ".join([test, *texts]))
    _not_tried.clear()


def seeds(of_test: list[int]) -> list[int]:
    """Return the seeds to run."""
    if _configs and _configs[-1].option.fault_seed is not None:
        return [_configs[-1].option.fault_seed]
    if _configs and _configs[-1].option.fault_seeds is not None:
        return list(range(_configs[-1].option.fault_seeds))
    return of_test


def repeat(seed: int) -> str:
    """Return the line that says how to run a seed again."""
    test = os.environ.get("PYTEST_CURRENT_TEST", "").rpartition(" ")[0]
    if not _configs or not test:
        return f"Run it again:  seeds=[{seed}]"
    file, _, name = test.partition("::")
    place = f"{os.path.relpath(Path(_configs[-1].rootpath, file), _configs[-1].invocation_params.dir)}::{name}"
    return f"Run it again:  pytest {shlex.quote(place)} --fault-seed {seed}"
