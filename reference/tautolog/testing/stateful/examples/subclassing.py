"""What a subclass of `KafkaMachine` has removed, replaced or added. Only this module inspects such a class."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import Any, Final, NamedTuple

from tautolog.testing.stateful.examples.scenarios import BUSY, KINDS, RULES_OF

_UNUSED_RULE: Final = object()
"""Unlike None, a further subclass gets this rule back if it asks for its kind of examples."""
_OF_A_SEARCH: Final = "_skip_the_simplest_example"
"""The rule that `search` adds to each machine."""
_OF_BUSY_EXAMPLES: Final = ("background_workload", "group_protocol")


class _DefaultKinds(tuple[str, ...]):
    """The kinds of a class that has made no choice. They do not hide the choice of another base."""

    __slots__ = ()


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


def _default_kinds(subclass: type, stock: type, bases: Sequence[Mapping[str, object]]) -> _DefaultKinds:
    """Another kind than `busy` needs a rule that is left, and would ignore the attributes of busy examples."""
    if any(name in base for base in bases for name in _OF_BUSY_EXAMPLES):
        return _DefaultKinds([BUSY])
    kept = [rule for name, rule in vars(stock).items() if _is_rule(rule) and getattr(subclass, name) is not None]
    with_rules = {BUSY, *(getattr(rule, "example_kind", BUSY) for rule in kept)}
    return _DefaultKinds(kind for kind in KINDS if RULES_OF[kind] in with_rules)


def choose_kinds(subclass: Any, stock: type) -> None:
    """Give a new subclass the kinds of examples that it asks for, or else all that suit it.

    It lacks the rules of the other kinds. Even with a false precondition, they would change what a seed draws.
    """
    bases = [vars(base) for base in subclass.__mro__ if base is not stock]
    declared = [base["example_kinds"] for base in bases if "example_kinds" in base]
    choices = [kinds for kinds in declared if not isinstance(kinds, _DefaultKinds)]
    kinds = subclass.example_kinds = choices[0] if choices else _default_kinds(subclass, stock, bases)
    if not isinstance(kinds, Collection) or not kinds or not all(kind in KINDS for kind in kinds):
        raise ValueError(f"example_kinds={kinds!r}: expected a list with some of {', '.join(KINDS)}")
    for name, rule in vars(stock).items():
        kind = getattr(rule, "example_kind", BUSY)
        if kind != BUSY and getattr(subclass, name) in (rule, _UNUSED_RULE):
            setattr(subclass, name, rule if kind in map(RULES_OF.get, kinds) else _UNUSED_RULE)
