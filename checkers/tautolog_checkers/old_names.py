"""The names of earlier releases. Programs that use them keep working; new code does not use them.

Importing `tautolog_checkers` adds them to today's classes, and registers the modules that were renamed.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from functools import wraps
from importlib.machinery import ModuleSpec
from importlib.util import module_from_spec
from operator import attrgetter
from typing import Any

import attrs

from tautolog_checkers import checker
from tautolog_checkers.history.events import Event, History
from tautolog_checkers.history.first_vocabulary import translated
from tautolog_checkers.kafka import rules
from tautolog_checkers.kafka.checker import check_kafka
from tautolog_checkers.old_keywords import also_takes
from tautolog_checkers.verdict import Anomaly, Outcome, Verdict

DELIVERY = (*rules.WHOLE_RUN, "committed-offset-regression", "zombie-commit", "two-owners")
"""The classes of the module `delivery`."""


def _rename(kind: Any, **renamed: str) -> None:
    for old, new in renamed.items():
        setattr(kind, old, property(attrgetter(new)))
    kind.__init__ = also_takes(**renamed)(kind.__init__)


def _module(name: str, **names: Any) -> None:
    path = f"tautolog_checkers.{name}"
    module = sys.modules[path] = module_from_spec(ModuleSpec(path, None, is_package=name == "delivery"))
    vars(module).update(names)
    parent, _, last = path.rpartition(".")
    setattr(sys.modules[parent], last, module)


class _Profile(rules.Rules):
    """Rules with the old constructor. Expected classes are allowed, like all others that are not forbidden."""

    def __init__(
        self,
        name: str,
        forbidden: frozenset[str],
        expected: frozenset[str] = frozenset(),
        in_flight: int | None = None,
        transactional: bool = False,  # noqa: FBT001, FBT002  # as released
        owes: bool = False,  # noqa: FBT001, FBT002  # as released
    ) -> None:
        super().__init__(name, forbidden, in_flight, transactional, owes)
        vars(self).update(expected=expected)


def _check_delivery(history: History, *, allowed: frozenset[str] = frozenset()) -> Verdict:
    """Check only the classes of a whole run. Without a last read of everything, the verdict is at best unknown."""
    history = translated(history, {event.process for event in history})
    readers = [event.process for event in history if event.extra and event.extra.get("final")]
    ends = [place for place, event in enumerate(history) if event.f == "final-read"]
    for place in ends if readers else ():
        end = history.events[place]
        history.events[place] = Event(end.index, end.process, end.type, end.f, {"process": readers[-1]})
    verdict = check_kafka(history, rules.Rules("delivery", frozenset(DELIVERY) - allowed))
    if verdict.outcome is not Outcome.VIOLATED and not ends:
        verdict = attrs.evolve(verdict, outcome=Outcome.UNKNOWN, reason="the run ended before its last read")
    anomalies = {name: number for name, number in verdict.anomalies.items() if name in DELIVERY}
    return attrs.evolve(
        verdict,
        model="delivery",
        rules="delivery" + (f" (allows {', '.join(sorted(allowed))})" if allowed else ""),
        anomalies=anomalies,
        examples={name: verdict.examples[name] for name in anomalies},
        partitions={},
    )


def _with_profile(as_json: Callable[[Verdict], dict[str, Any]]) -> Callable[[Verdict], dict[str, Any]]:
    return wraps(as_json)(lambda self: as_json(self) | {"profile": self.rules})


_rename(Anomaly, anomaly="name")
_rename(Verdict, profile="rules", findings="examples", stuck="last_states")
_rename(rules.Rules, owes="processes_all")
_rules: Any = rules.Rules
_rules.expected = frozenset()
_verdict: Any = Verdict
_verdict.stuck = property(lambda self: tuple(state.text for state in self.last_states))
_verdict.as_json = _with_profile(Verdict.as_json)
vars(sys.modules[Verdict.__module__]).update(Finding=Anomaly)

_module("judge", check_history=checker.check_history, QuestionError=checker.CheckError)
_module("kafka.judge", judge_kafka=also_takes(profile="rules")(check_kafka))
_module(
    "kafka.profiles",
    Profile=_Profile,
    ProfileError=rules.RulesError,
    default_profile=rules.default_rules,
    named_profile=rules.named_rules,
    **{name: getattr(rules, name) for name in ("JEPSEN", "ALWAYS", "DECLARED", "CLASSES", "SETTINGS", "NAMED")},
)
_module("delivery")
_module("delivery.judge", judge_delivery=_check_delivery, CLASSES=DELIVERY)
