"""Compiles a finite instance: one Python function from a state to its successors, and one for each property.

If several action instances need the same bit to be set, the code tests this bit once for all of them, recursively. Bits
that are copied over the same distance are moved with one shift.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any

from tautolog_modelcheck.explore.ground import Ground, Instance, too_large, work
from tautolog_modelcheck.explore.propositions import Bit, Group, Open, Proposition, code, conjuncts, group
from tautolog_spec.language.formulas import Formula

DEEPEST = 24
"""The maximum depth of nested tests.

Python's parser allows 100 levels of indentation.
"""

MOST_WORK = 20_000_000
"""The maximum number of subformulas that grounding may visit, which takes about a minute.

Larger bounds are refused.
"""

Successors = Callable[[int], list[tuple[int, int]]]
Predicate = Callable[[int], bool]
Item = tuple[tuple[Open, ...], int, str]


class Compiled:
    """A compiled finite instance.

    Attributes:
        ground: the instance.
        instances: the action instances, by the numbers that `successors` returns.
        successors: a function from a state to the list of (number of the action instance, next state).

    """

    def __init__(self, ground: Ground) -> None:
        self.ground = ground
        if work(ground.model, ground.sizes) > MOST_WORK:
            raise too_large(ground.model, ground.sizes)
        self.instances: list[Instance] = []
        seen: set[tuple[str, Proposition, tuple[tuple[int, Proposition], ...]]] = set()
        for act in ground.model.actions:
            for one in ground.instances(act):
                key = (act.name, one.guard, tuple(sorted(one.changes.items(), key=lambda item: item[0])))
                if key not in seen:  # different choices can have the same effect
                    seen.add(key)
                    self.instances.append(one)
        full = (1 << len(ground.bits)) - 1
        items = [
            (conjuncts(one.guard), number, next_state(one.changes, full)) for number, one in enumerate(self.instances)
        ]
        lines = ["def successors(s):", " out = []", " add = out.append", *_tree(items, 1), " return out"]
        self.successors: Successors = _function("successors", "\n".join(lines))

    def predicate(self, formula: Formula) -> Predicate:
        """The function that evaluates a closed formula in a state."""
        return predicate(self.ground.proposition(formula))

    def conjunction(self, formulas: Iterable[Formula]) -> Predicate:
        """The function that evaluates the conjunction of the formulas in a state."""
        return predicate(group([self.ground.proposition(one) for one in formulas], every=True))


def predicate(one: Proposition) -> Predicate:
    """The function that evaluates a proposition in a state."""
    holds: Predicate = _function("holds", f"def holds(s): return bool({code(one)})")
    return holds


def _function(name: str, source: str) -> Any:
    """Execute generated source code and return the function that it defines."""
    space: dict[str, Any] = {}
    exec(compile(source, f"<{name}>", "exec"), space)  # noqa: S102  # this module generates the source from numbers only
    return space[name]


def next_state(changes: Mapping[int, Proposition], full: int) -> str:
    """A Python expression for the next state, which uses the current state `s`."""
    keep, fixed = full, 0
    shifts: dict[int, int] = {}
    conditional: list[tuple[int, Proposition]] = []
    for bit, after in changes.items():
        wanted: Proposition = after
        if isinstance(after, Group) and not after.every and Bit(bit) in after.parts:
            wanted = group((part for part in after.parts if part != Bit(bit)), every=False)  # a set bit stays set
        else:
            keep &= ~(1 << bit)
        if wanted is True:
            fixed |= 1 << bit
        elif isinstance(wanted, Bit):
            shifts[wanted.number - bit] = shifts.get(wanted.number - bit, 0) | 1 << bit
        elif wanted is not False:
            conditional.append((bit, wanted))
    terms = ["s" if keep == full else f"s & {keep:#x}"]
    terms += [hex(fixed)] if fixed else []
    terms += [f"s >> {far} & {mask:#x}" if far > 0 else f"s << {-far} & {mask:#x}" for far, mask in shifts.items()]
    terms += [f"({1 << bit:#x} if {code(one)} else 0)" for bit, one in conditional]
    return " | ".join(terms)


def _tree(items: Sequence[Item], depth: int) -> list[str]:
    """The lines of nested tests that collect the successors."""
    counts = Counter(part for parts, _, _ in items for part in parts if isinstance(part, Bit))
    if depth >= DEEPEST or not counts or counts.most_common(1)[0][1] < 2:
        return [line for item in items for line in _leaf(item, depth)]
    shared = min(counts, key=lambda part: (-counts[part], part))
    inside = [(tuple(p for p in parts if p != shared), n, text) for parts, n, text in items if shared in parts]
    outside = [item for item in items if shared not in item[0]]
    lines = [f"{' ' * depth}if s & {1 << shared.number:#x}:", *_tree(inside, depth + 1)]
    return lines + (_tree(outside, depth) if outside else [])


def _leaf(item: Item, depth: int) -> list[str]:
    parts, number, text = item
    indent = " " * depth
    if not parts:
        return [f"{indent}add(({number}, {text}))"]
    return [f"{indent}if {code(group(parts, every=True))}:", f"{indent} add(({number}, {text}))"]
