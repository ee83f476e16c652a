"""pytest's options for simulated tests. It imports nothing heavy, because pytest loads it in every project."""

from __future__ import annotations

import argparse
from pathlib import Path
from typing import TYPE_CHECKING, Final, NoReturn

if TYPE_CHECKING:
    import pytest

MARK: Final = "_tautolog_simulated"
"""The attribute of a simulated test. Its value runs the test, and needs no fixtures in the session's own process."""
PRELOAD: Final = "sim_preload"
"""The setting with the modules that the template imports for this project."""
config: pytest.Config | None = None
"""The configuration of the running session."""
request: pytest.FixtureRequest | None = None
"""The request of the running simulated test, in the session's own process."""


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add the options."""
    group = parser.getgroup("simulated tests (Tautolog)")
    group.addoption("--sim-seeds", type=int, metavar="N", help="run each simulated test with N seeds or tries")
    group.addoption("--sim-plan", metavar="FILE", help="run the failure that this plan describes again")
    group.addoption("--sim-doublecheck", action="store_true", help="run twice with each seed, and compare the runs")
    group.addoption("--sim-fresh", action="store_true", help="start a new Python for each simulated test, not a fork")
    group.addoption("--sim-report", help=argparse.SUPPRESS)
    parser.addini(PRELOAD, "libraries to import once for all simulated tests, before any conftest.py", type="args")


def pytest_configure(config: pytest.Config) -> None:
    """Keep the configuration. With `--sim-plan` and no named test, run the test of the plan."""
    outer = globals()["config"]  # a test can run pytest in its own process
    config.add_cleanup(lambda: globals().update(config=outer))
    globals()["config"] = config
    option = config.option
    if option.sim_seeds is not None and option.sim_seeds < 1:
        _refuse(f"--sim-seeds {option.sim_seeds}: expected a number of at least 1")
    if option.sim_plan:
        test = test_of(option.sim_plan)
        if not option.file_or_dir:
            config.args = [str(config.rootpath / test)]


def test_of(path: str) -> str:
    """The node id of the test that a plan describes."""
    from tautolog.sim.plan import PlanError, read  # noqa: PLC0415  # see the docstring of the module

    try:
        plan = read(Path(path))
    except PlanError as error:
        _refuse(str(error))
    processors = plan.settings.get("processors", 1)
    if type(processors) is not int or processors < 1:
        _refuse(f"plan {path}: has a wrong number of processors: {processors!r}; expected at least 1")
    if "test" not in plan.workload:
        _refuse(f"plan {path}: does not belong to a simulated test; run it with `tautolog replay`")
    if not isinstance(inputs := plan.workload.get("inputs", {}), dict):
        _refuse(f"plan {path}: has wrong inputs: {inputs!r:.200}; expected an object with the value of each argument")
    return str(plan.workload["test"])


def _refuse(sentence: str) -> NoReturn:
    import pytest  # noqa: PLC0415  # loaded anyway: this runs in pytest only

    raise pytest.UsageError(sentence)
