"""`@simulated`: runs a test in the simulator, once for each seed.

pytest runs such a test in a process of its own with a fixed `PYTHONHASHSEED` (`fresh`), so that a seed gives the same
run every time. That process forks for each seed.
"""

from __future__ import annotations

import functools
import inspect
import os
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final, TypeVar

import attrs

from tautolog.sim.tying import TRIES
from tautolog.testing.application.check import BLIND_SPOTS
from tautolog.testing.simulation import sim_options
from tautolog.testing.simulation.django_database import with_test_databases
from tautolog.testing.simulation.exploring import Explorer, Report, read_plan
from tautolog.testing.simulation.run import Settings, Test

Function = TypeVar("Function", bound=Callable[..., object])

UNKNOWN: Final = "The verdict is unknown: no run has failed, but the test could have missed a bug."
NO_GIVEN: Final = (
    "{}: @given does not work with @simulated, because each example would run all seeds. Remove it, and write "
    '@simulated(inputs={{"NAME": strategy}}), which gives each seed an example.'
)


def simulated(seeds: int | range = 100, **settings: Any) -> Callable[[Function], Callable[..., None]]:
    """Run a test in the simulator, as a plain function or as an `async def`. Its argument `world` starts Kafka, Redis and programs.

    Each of the `seeds`, a number or a range, draws different faults, delays and event orderings. See `tautolog.testing.run.Settings`
    for all settings. Fixtures, options and `parametrize` work as usual.
    For Hypothesis, write `inputs=` instead of `@given`.

    The test also fails if it [could have missed a bug](simulated-python.md#doubts), as when no seed has had a fault.
    """
    chosen = Settings(seeds, **settings)

    def decorate(function: Function) -> Callable[..., None]:
        if getattr(function, "is_hypothesis_test", False):
            raise TypeError(NO_GIVEN.format(function.__qualname__))
        signature = inspect.signature(function)
        is_generator = inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function)
        if is_generator or "world" not in signature.parameters:
            raise TypeError(
                f"{function.__qualname__}: a simulated test is a `def` or an `async def` with the argument `world`"
            )
        for name in chosen.inputs:
            if name == "world" or name not in signature.parameters:
                raise TypeError(f"{function.__qualname__}: inputs= has {name!r}, but the test has no such input")

        @functools.wraps(function)
        def test(*args: Any, **fixtures: Any) -> None:
            import pytest  # noqa: PLC0415  # a module with simulated tests can be imported without it

            if "hypothesis" in sys.modules and sys.modules["hypothesis"].currently_in_test_context():
                pytest.fail(NO_GIVEN.format(function.__qualname__), pytrace=False)

            @functools.wraps(function)
            def with_fixtures(world: object, /, **inputs: Any) -> object:
                return function(*args, world=world, **fixtures, **inputs)

            report = _check(with_fixtures, chosen)
            if report.failure:
                pytest.fail(report.failure, pytrace=False)
            sys.stdout.write(report.output)
            if report.skipped is not None:
                pytest.skip(report.skipped)
            if report.doubts:
                pytest.fail("\n\n".join([UNKNOWN, *report.doubts]), pytrace=False)

        rest = [parameter for name, parameter in signature.parameters.items() if name not in {"world", *chosen.inputs}]
        test.__signature__ = signature.replace(parameters=rest)  # type: ignore[attr-defined]  # `inspect` reads it
        setattr(test, sim_options.MARK, test)  # decorators around this one copy it
        return test

    return decorate


def _check(test: Test, settings: Settings) -> Report:
    __tracebackhide__ = True
    config, request = sim_options.config, sim_options.request
    if config is None:
        return Explorer(test, settings, "test", Path.cwd()).explore()
    import pytest  # noqa: PLC0415  # as above

    from tautolog.testing.simulation import fresh, inner, late_reads  # noqa: PLC0415  # they need pytest

    place = os.environ["PYTEST_CURRENT_TEST"].rpartition(" ")[0]
    if request is not None:  # pytest-xdist may have added the name of a group to the node id
        place = f"{request.node.parent.nodeid}::{request.node.name}"
    if config.option.sim_plan and sim_options.test_of(config.option.sim_plan) != place:
        pytest.skip("--sim-plan has the plan of another test")
    plugin = config.pluginmanager.get_plugin(inner.NAME)
    if not isinstance(plugin, inner.Inner):
        return fresh.check(config, place, request)
    if config.option.sim_seeds is not None:
        settings = attrs.evolve(settings, seeds=config.option.sim_seeds)
    explorer = Explorer(with_test_databases(test), settings, place, config.rootpath, plugin.imports, plugin.say)
    plan = config.option.sim_plan
    if plan:
        plugin.outcome.report = explorer.replay(read_plan(plan), config.option.sim_seeds or TRIES)
    else:
        plugin.outcome.report = explorer.explore()
    if BLIND_SPOTS not in settings.allow:
        late_reads.watch(plugin.outcome.report.doubts)
    return Report()
