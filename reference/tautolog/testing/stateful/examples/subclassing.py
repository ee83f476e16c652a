"""What a subclass of `KafkaMachine` has removed, replaced or added. Only this module inspects such a class."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Any, Final, NamedTuple

from tautolog.testing.stateful.examples.scenarios import BUSY, KINDS, RULES_OF

_UNUSED_RULE: Final = object()
"""Unlike None, a further subclass gets this rule back if it asks for its kind of examples."""
_OF_A_SEARCH: Final = "_skip_the_simplest_example"
"""The rule that `search` adds to each machine."""
_DEFAULT_KINDS: Final = (BUSY,)
"""A base class with this very object has made no choice, so it does not hide the choice of another base."""


class Overrides(NamedTuple):
    """No stock rule may undo these choices of a subclass.

    Attributes:
        kept: the stock rules that it has neither removed nor replaced.
        removed: those that it has set to None.
        faults: the fault of each rule that injects one.
        has_own_rules: whether it adds a rule or an invariant, which the saved steps would lack.
        pins_group_protocol: whether it sets `group_protocol`.

    """

    kept: frozenset[str]
    removed: frozenset[str]
    faults: Mapping[str, str]
    has_own_rules: bool
    pins_group_protocol: bool


def overrides_of(machine: object, stock: type) -> Overrides:
    """Compare a machine with the `stock` class."""
    kind = type(machine)
    members = {name: getattr(kind, name) for name in dir(kind) if name != "TestCase"}
    rules = {name: member for name, member in members.items() if _is_rule(member)}
    kept = frozenset(name for name, rule in rules.items() if rule is vars(stock).get(name))
    removed = frozenset(name for name, rule in vars(stock).items() if _is_rule(rule) and getattr(machine, name) is None)
    owners = [machine, *(base for base in kind.__mro__ if base is not stock)]
    return Overrides(
        kept,
        removed,
        faults={name: rule.fault for name, rule in rules.items() if hasattr(rule, "fault") and name not in removed},
        has_own_rules=rules.keys() - {_OF_A_SEARCH} != kept,
        pins_group_protocol=any("group_protocol" in vars(owner) for owner in owners),
    )


def _is_rule(member: object) -> bool:
    """Hypothesis marks rules and invariants with attributes."""
    return any(mark.startswith("hypothesis_stateful_") for mark in getattr(member, "__dict__", ()))


def choose_kinds(subclass: Any, stock: type) -> None:
    """Give a new subclass only busy examples, unless it asks for others, because its rules may need the stock clients.

    It then lacks the rules of the other kinds. Even with a false precondition, they would change what a seed draws.
    """
    choices = (vars(base).get("example_kinds", _DEFAULT_KINDS) for base in subclass.__mro__ if base is not stock)
    kinds = subclass.example_kinds = next((own for own in choices if own is not _DEFAULT_KINDS), _DEFAULT_KINDS)
    if not isinstance(kinds, Collection) or not kinds or not all(kind in KINDS for kind in kinds):
        raise ValueError(f"example_kinds={kinds!r}: expected a list with some of {', '.join(KINDS)}")
    for name, rule in vars(stock).items():
        kind = getattr(rule, "example_kind", BUSY)
        if kind != BUSY and getattr(subclass, name) in (rule, _UNUSED_RULE):
            setattr(subclass, name, rule if kind in map(RULES_OF.get, kinds) else _UNUSED_RULE)
