"""Makes a fixed test of a function. Its name and its docstring are what users see."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

from tautolog.testing.conformance.fixed.probe import BrokerProbe
from tautolog.testing.stateful.brokers.features import API_KEYS


class FixedTest(NamedTuple):
    """A test, with the `features` and the lowest versions of the `apis` without which it is not run.

    A test that `is_long` mostly waits, so it begins before the others.
    """

    name: str
    expected: str
    run: Callable[[BrokerProbe], None]
    features: Sequence[str]
    apis: Mapping[int, int]
    is_long: bool = False


def fixed_test(
    *features: str, is_long: bool = False, **apis: int
) -> Callable[[Callable[[BrokerProbe], None]], FixedTest]:
    """Declare a test and what it needs, as in `@fixed_test("groups", DescribeGroups=0)`."""

    def declare(run: Callable[[BrokerProbe], None]) -> FixedTest:
        versions = {API_KEYS[name]: lowest for name, lowest in apis.items()}
        expected = " ".join((run.__doc__ or "").split())
        return FixedTest(run.__name__.replace("_", "-"), expected, run, features, versions, is_long)

    return declare
