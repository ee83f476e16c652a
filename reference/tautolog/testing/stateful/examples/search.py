"""Runs a number of examples, or examples for a given time, and spends no time on others.

Hypothesis begins a test with tiny examples, cuts long ones off, and varies earlier ones, which is wasteful if each
takes seconds. It also repeats a failure, and calls it flaky if a race of real brokers does not recur. So each example
here is the only one of its own run of Hypothesis, and the first failure ends the search.
"""

from __future__ import annotations

import sys
import time
from collections import Counter
from collections.abc import Callable
from itertools import count
from random import Random
from typing import Any, cast

import hypothesis
from hypothesis import strategies as st
from hypothesis.stateful import initialize, run_state_machine_as_test

from tautolog.testing.stateful.findings.failures import is_failure


class _Found(BaseException):
    """Carries a failure past Hypothesis."""


def search(
    machine: type[Any],
    arguments: list[Any],
    *,
    seconds: float | None,
    examples: int | None,
    steps: int,
    seed: int | None,
    shrink: bool,
) -> dict[str, int]:
    """Run a class of `KafkaMachine`. Return the sums of the counts, or raise the first failure."""
    __tracebackhide__ = True
    _check_limits(seconds, examples, steps)
    totals: Counter[str] = Counter()
    began = time.monotonic()
    seeds = Random(seed)  # noqa: S311  # not for secrets
    for _ in count() if examples is None else range(examples):
        ended: list[Any] = []
        failure = one_example(machine, arguments, steps, seeds.getrandbits(64), ended.append, shrink=shrink)
        example = ended[-1]  # Hypothesis has discarded the earlier machines, or has tried them while it shrank
        if example._has_stock_clients:  # noqa: SLF001  # a part of the machine
            totals.update(examples=1, **example.cluster.counts)
        if failure is not None:
            work = ", ".join(f"{name}: {number}" for name, number in totals.items())
            failure.add_note(f"the search has ended after {time.monotonic() - began:.0f} s ({work or 'no example'})")
            raise failure
        if seconds is not None and time.monotonic() - began >= seconds:
            break
    return dict(totals)


def _check_limits(seconds: float | None, examples: int | None, steps: int) -> None:
    if seconds is None and examples is None:
        raise TypeError("a search needs examples=N, seconds=N, or both")
    if (seconds is not None and not seconds > 0) or type(steps) is not int or steps < 1:
        raise ValueError(f"seconds={seconds!r}, steps={steps!r}: expected positive numbers")
    if examples is not None and (type(examples) is not int or examples < 1):
        raise ValueError(f"examples={examples!r}: expected a whole number from 1 on")


def one_example(
    machine: type[Any],
    arguments: list[Any],
    steps: int,
    seed: int,
    on_end: Callable[[Any], None],
    *,
    shrink: bool = False,
) -> BaseException | None:
    """Return the failure of a fresh example, if it has one.

    `on_end` gets each machine after its teardown, and the last one is the example.
    """
    __tracebackhide__ = True

    class Searching(machine):  # type: ignore[misc]  # the class of the user
        example_kinds = machine.example_kinds
        _is_searching = True

        @initialize(number=st.integers(0, 2**32))
        def _skip_the_simplest_example(self, number: int) -> None:
            hypothesis.assume(number)

        def teardown(self) -> None:
            __tracebackhide__ = True
            error = None if sys.exception() is earlier_error else sys.exception()
            try:
                super().teardown()
            except Exception as raised:
                if shrink:
                    raise
                raise _Found(raised) from None
            finally:
                on_end(self)
            if error is not None and is_failure(error) and not shrink:
                raise _Found(error)

    Searching.__name__ = machine.__name__  # Hypothesis prints a shrunk failure as a program that the user can run
    earlier_error = sys.exception()
    phases = [hypothesis.Phase.generate]
    if shrink:
        phases.append(hypothesis.Phase.shrink)
    options = hypothesis.settings(
        max_examples=1,
        stateful_step_count=steps + 2,  # two steps only initialize
        phases=phases,
        deadline=None,
        database=None,
        print_blob=False,
        report_multiple_bugs=False,
        suppress_health_check=list(hypothesis.HealthCheck),
    )
    seeded: Any = hypothesis.seed(seed)(lambda: Searching(*arguments))
    try:
        run_state_machine_as_test(seeded, settings=options)
    except _Found as carrier:
        return cast("BaseException", carrier.args[0])
    except BaseException as error:
        if not (shrink and is_failure(error)):
            raise
        error.__notes__ = [note for note in getattr(error, "__notes__", ()) if "_skip_the_simplest_example" not in note]
        return error
    return None
