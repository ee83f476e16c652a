"""The decorators and the arguments with which `machine` declares its rules."""

# ruff: noqa: SLF001  # a part of the machine, whose other names must stay free for subclasses

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Final, TypeVar

from hypothesis import strategies as st
from hypothesis.stateful import precondition, rule

from tautolog.testing.stateful.examples.options import RuleOptions
from tautolog.testing.stateful.examples.scenarios import BUSY

_Rule = TypeVar("_Rule", bound=Callable[..., None])


def rule_of(kind: str, /, **arguments: Any) -> Callable[[_Rule], _Rule]:
    """A rule of Hypothesis for one kind of examples."""

    def is_of_kind(machine: Any) -> bool:
        return bool(kind == (BUSY if machine._drawn_scenario is None else machine._drawn_scenario.rules))

    def declare(function: _Rule) -> _Rule:
        function.__dict__["example_kind"] = kind
        as_rule: Callable[[_Rule], _Rule] = rule(**arguments)
        return precondition(is_of_kind)(as_rule(function))

    return declare


def when(condition: Callable[[RuleOptions], object]) -> Callable[[_Rule], _Rule]:
    """A precondition about the options of the example."""

    def is_possible(machine: Any) -> bool:
        return bool(condition(machine._rule_options))

    return precondition(is_possible)


def needs(feature: str) -> Callable[[_Rule], _Rule]:
    """The rule runs only if the brokers have this feature."""
    return when(lambda options: feature not in options.lacks)


def one_of(values: Callable[[RuleOptions], Sequence[Any]]) -> st.SearchStrategy[Any]:
    """A choice among some options of the example."""
    return st.runner().flatmap(lambda machine: st.sampled_from(values(machine._rule_options)))


PARTITIONS: Final = st.sampled_from([("orders", 0), ("orders", 1), ("events", 0)])
PRODUCERS: Final = st.sampled_from(["idempotent", "plain"])
CONSUMERS: Final = st.sampled_from(["member-1", "member-2"])
KEYS: Final = st.sampled_from(["a", "b"])
TIMEOUTS_MS: Final = st.sampled_from([2000, 0, 1, 5])
"""The timeouts of requests. With a short timeout, the next rule runs while the request is in flight."""
DURATIONS_MS: Final = st.sampled_from([100, 100, 400, 1000, 1000, 4000, 4000, 7000])
"""The last ones outlast the sessions of brokers and consumers. Most are short, because long faults pile up
until nothing works."""
OVERLAPS_MS: Final = st.sampled_from([100, 0, 100, 400, 1000, None])
"""Without a majority, brokers and clients only retry. It is riskier when a lagging broker returns
just as another one fails."""
BROKERS: Final = one_of(RuleOptions.brokers)
AIMS: Final = one_of(RuleOptions.aims)
DELAYS: Final = one_of(RuleOptions.delays_us)
FAILOVERS: Final = one_of(RuleOptions.failovers)
OPERATIONS: Final = st.lists(one_of(RuleOptions.operations), min_size=3, max_size=8)
EXAMPLES: Final = st.runner().flatmap(
    lambda machine: machine._rule_options.examples(
        machine.example_kinds, machine.background_workload, machine.group_protocol
    )
)


def fault_rule(fault: str) -> Callable[..., None]:
    """Each fault has its own rule. Hypothesis switches some rules off in each example, and so tries faults alone, too.

    `broker` is a node id, or a role and a moment.
    """

    def inject(
        self: Any,
        broker: int | tuple[str, str],
        for_ms: int,
        to: tuple[str, int],
        delay_us: int = 0,
        overlap_ms: int | None = None,
    ) -> None:
        self._inject_between_sends(fault, broker, to, for_ms=for_ms, delay_us=delay_us, overlap_ms=overlap_ms)

    inject.__name__ = fault.replace("-", "_")
    inject.__dict__["fault"] = fault
    as_rule = rule_of(
        BUSY, broker=BROKERS | AIMS, for_ms=DURATIONS_MS, to=PARTITIONS, delay_us=DELAYS, overlap_ms=OVERLAPS_MS
    )
    return when(lambda options: fault in options.offered_faults())(as_rule(inject))
