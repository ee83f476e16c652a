"""Verdicts, and the anomalies that explain them.

There are three outcomes, and the worst one of several parts counts: violated, then unknown, then holds. A check that reached a
limit, or had nothing to check, is `unknown`, never `holds`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from enum import IntEnum
from typing import Any, NamedTuple

import attrs

from tautolog_checkers.history.values import spelled

EXAMPLES = 64
"""How many examples of one class are kept. All anomalies are counted."""

EXAMPLES_OF_LOSSES = dict.fromkeys(("unseen", "lost-write", "vanished", "unprocessed"), 1000)
"""These classes keep more, because a user wants to look up each lost record."""

QUOTED = "quoted from the run, and not checked again"


class Outcome(IntEnum):
    """The three outcomes. `max` gives the worst."""

    HOLDS = 0
    UNKNOWN = 1
    VIOLATED = 2

    def __str__(self) -> str:
        return self.name.lower()


def worst(outcomes: Iterable[Outcome]) -> Outcome:
    """Violated if any outcome is, else unknown if any is, else holds."""
    return max(outcomes, default=Outcome.HOLDS)


def nothing_to_check(operations: int) -> str:
    """The reason for `unknown` if none of these operations has a result, as with a wrong port."""
    return "no operation has succeeded with anything to check" if operations else "no operations"


@attrs.frozen
class Anomaly:
    """One anomaly that was found.

    Attributes:
        name: its class, for example "lost-write".
        key: the partition or object; None if it belongs to no single one.
        operations: the operations that show it, by the index of their invocations.
        text: one sentence.
        offsets, records: the offsets and the values in the partition `key` that the sentence is about, the main one first.
        guarantee: the broken guarantee, if the history names one. It is more specific than the guarantee of the class.

    """

    name: str
    key: Any
    operations: tuple[int, ...]
    text: str
    offsets: tuple[int, ...] = attrs.field(default=(), eq=False)
    records: tuple[Any, ...] = attrs.field(default=(), eq=False)
    guarantee: str = attrs.field(default="", eq=False)


class Subject(NamedTuple):
    """What an `allow` event of the history must name to permit an anomaly."""

    offsets: Iterable[int] = ()
    values: Sequence[Any] = ()
    group: Any = None
    generation: int = -1


class Anomalies:
    """Counts all anomalies and keeps the first `EXAMPLES` of each class.

    Those for which `is_allowed` is true are only in `counts` and `allowed_examples`.
    """

    __slots__ = ("_is_allowed", "allowed_examples", "by_key", "counts", "examples")

    def __init__(self, is_allowed: Callable[[str, Any, Subject], bool] | None = None) -> None:
        self._is_allowed = is_allowed
        self.counts: dict[str, int] = {}
        self.allowed_examples: dict[str, list[Anomaly]] = {}
        self.examples: dict[str, list[Anomaly]] = {}
        self.by_key: dict[Any, set[str]] = {}

    def add(
        self,
        name: str,
        key: Any,
        operations: tuple[int, ...],
        text: str,
        *values: object,
        times: int = 1,
        offsets: Iterable[int | None] = (),
        records: Iterable[Any] = (),
        guarantee: str = "",
        subject: Subject | None = None,
    ) -> None:
        """Count an anomaly.

        Args:
            name: its class.
            key: the partition; None if it belongs to no single one.
            operations: the operations that show it.
            text: a format string for `values`. It is formatted only if the example is kept.
            values: the arguments of the format string.
            times: how many anomalies the text describes.
            offsets: the offsets that the text is about.
            records: the values that the text is about, if the check does not know their offsets.
            guarantee: the broken guarantee, if the history names one.
            subject: what the anomaly affects, if `offsets` and `records` do not say it.

        """
        self.counts[name] = self.counts.get(name, 0) + times
        known, records = tuple(offset for offset in offsets if offset is not None), tuple(records)
        is_allowed = self._is_allowed is not None and self._is_allowed(name, key, subject or Subject(known, records))
        if key is not None and not is_allowed:
            self.by_key.setdefault(key, set()).add(name)
        examples = (self.allowed_examples if is_allowed else self.examples).setdefault(name, [])
        if len(examples) < EXAMPLES_OF_LOSSES.get(name, EXAMPLES):
            sentence = text.format(*map(spelled, values))
            unique = tuple(dict.fromkeys(operations))
            examples.append(Anomaly(name, key, unique, sentence, known, records, guarantee))


@attrs.frozen
class LastState:
    """One of the states in which the search for an order ended.

    Attributes:
        text: the state and the operations that it does not allow, in words.
        operations: these operations, by the index of their invocations.

    """

    text: str
    operations: tuple[int, ...] = ()


@attrs.frozen(kw_only=True)
class Verdict:
    """The result of checking one history.

    Attributes:
        outcome: holds, unknown or violated.
        reason: why, in one sentence.
        cause: for `violated`, the anomaly that the reason describes.
        model: the model, or "kafka" for sends and polls.
        algorithm: the name of the algorithm.
        rules: the name of the rule set, with any anomalies that were found but allowed; empty for linearizability.
        anomalies: class -> count, allowed classes included.
        forbidden: the anomaly classes found that the rules forbid.
        examples: class -> the first anomalies of this class.
        partitions: key -> outcome.
        witness: operations that suffice to show the violation.
        supporting: operations that the witness depends on, but whose results do not matter.
        certificate: for `holds`, if it was requested: the operations in an order that explains all results.
        last_states: for `violated`, the states in which the search for an order ended.
        operations: the number of operations in the history.
        prepare_seconds, check_seconds, witness_seconds: the time to pair the events, to check them and to find the witness.
        quoted: the finding that the run has written into its history. It is not checked again.
        left_out: topic -> why the history lacks its operations.
        advice: for `violated`, what to do if the rules ask too much, because nothing has named them.
        order: what gave the order of the events: "lines", or "time" or "index" if that field contradicts the lines.
        independent_keys: whether each value was read as a pair of a key and a value, as in Jepsen.

    """

    outcome: Outcome
    reason: str = ""
    cause: Anomaly | None = None
    model: str = ""
    algorithm: str = ""
    rules: str = ""
    anomalies: dict[str, int] = attrs.field(factory=dict)
    forbidden: tuple[str, ...] = ()
    examples: dict[str, list[Anomaly]] = attrs.field(factory=dict)
    partitions: dict[Any, Outcome] = attrs.field(factory=dict)
    witness: tuple[int, ...] = ()
    supporting: tuple[int, ...] = ()
    certificate: tuple[int, ...] = ()
    last_states: tuple[LastState, ...] = ()
    operations: int = 0
    prepare_seconds: float = 0.0
    check_seconds: float = 0.0
    witness_seconds: float = 0.0
    quoted: Anomaly | None = None
    left_out: dict[str, str] = attrs.field(factory=dict)
    advice: str = ""
    order: str = "lines"
    independent_keys: bool = False

    @property
    def holds(self) -> bool:
        """Whether the history satisfies every guarantee that was checked."""
        return self.outcome is Outcome.HOLDS

    @property
    def exit_code(self) -> int:
        """0 holds, 1 violated, 2 unknown."""
        return (0, 2, 1)[self.outcome]

    def as_json(self) -> dict[str, Any]:
        """The fields of the `--json` document, without those that belong to the file."""
        return {
            "verdict": str(self.outcome),
            "reason": self.reason,
            "model": self.model,
            "algorithm": self.algorithm,
            "rules": self.rules,
            "anomalies": dict(self.anomalies),
            "forbidden": list(self.forbidden),
            "partitions": _by_name(self.partitions),
            "witness": list(self.witness),
            "supporting": list(self.supporting),
            "certificate": list(self.certificate),
            "operations": self.operations,
            "check_seconds": round(self.check_seconds, 6),
            "witness_seconds": round(self.witness_seconds, 6),
            **({} if self.quoted is None else {"quoted": f"{self.quoted.name}: {self.quoted.text}"}),
            **({"left_out": dict(self.left_out)} if self.left_out else {}),
            **({} if self.order == "lines" else {"order": self.order}),
        }


def _by_name(partitions: dict[Any, Outcome]) -> dict[str, str]:
    """The outcomes with keys as strings. If two keys have the same text (`1` and `"1"`), the worse outcome counts."""
    named: dict[str, Outcome] = {}
    for key, outcome in partitions.items():
        name = _name(key)
        named[name] = max(outcome, named.get(name, outcome))
    return {name: str(outcome) for name, outcome in named.items()}


def _name(key: Any) -> str:
    return key if isinstance(key, str) else "" if key is None else str(key)
