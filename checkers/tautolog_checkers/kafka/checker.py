"""Runs all checks over a history of sends and polls, and decides by the rules."""

from __future__ import annotations

import time
from types import ModuleType
from typing import Any

import attrs

from tautolog_checkers.gc_pause import gc_paused
from tautolog_checkers.history.events import History
from tautolog_checkers.kafka.allowances import Allowances
from tautolog_checkers.kafka.checks import (
    aborted_read,
    anti_dependencies,
    consumed_twice,
    corrupt_payload,
    cycles,
    duplicate,
    fencing,
    final_read,
    inconsistent_offsets,
    internal_poll_order,
    internal_send_order,
    log_order,
    lost_write,
    phantom_read,
    poll_order,
    precommitted_read,
    processing,
    run_events,
    send_order,
    sequences,
    share_groups,
    torn_transaction,
    unexplained_hole,
    unseen,
    watermarks,
)
from tautolog_checkers.kafka.kafka_history import KafkaHistory
from tautolog_checkers.kafka.rules import CLASSES, OF_ANY_WORKER, SYMPTOMS, Rules
from tautolog_checkers.linearizability.limits import Budget, LimitReached
from tautolog_checkers.verdict import QUOTED, Anomalies, Anomaly, Outcome, Verdict, nothing_to_check

CHECKS: tuple[ModuleType, ...] = (
    inconsistent_offsets,
    duplicate,
    lost_write,
    unseen,
    aborted_read,
    precommitted_read,
    poll_order,
    internal_poll_order,
    internal_send_order,
    send_order,
    cycles,
    phantom_read,
    corrupt_payload,
    unexplained_hole,
    log_order,
    torn_transaction,
    watermarks,
    fencing,
    sequences,
    consumed_twice,
    processing,
    share_groups,
    run_events,
    final_read,
    anti_dependencies,
)
"""All checks, in the order in which they run."""

_NAME_THE_GUARANTEE = "if your worker allows this, name its guarantee: --rules worker=at-least-once|at-most-once|none"


def check_kafka(
    history: History, rules: Rules | str | None = None, *, ww_edges: bool = False, budget: Budget | None = None
) -> Verdict:
    """Check a history of sends, polls and transactions.

    Args:
        history: the events.
        rules: which classes are forbidden; by default what the history names, else `default`.
        ww_edges: whether cycles include the order of writes within a partition.
        budget: limits of time and memory.

    Raises:
        HistoryError: a value has the wrong shape, and the reader was not lenient.
        RulesError: there are no rules of that name.

    """
    began = time.perf_counter()
    limit = ""
    with gc_paused():
        kafka = KafkaHistory(history, rules, ww_edges=ww_edges)
        allowing = [] if rules else kafka.system_events("allow")  # they belong to the history's own rules
        allowances = Allowances(allowing, history.problems)
        found = Anomalies(
            lambda name, key, subject: kafka.excuses(name, subject.group) or allowances.cover(name, key, subject)
        )
        checking = time.perf_counter()
        try:
            kafka.build_partitions()
            for check in CHECKS:
                if budget is not None:
                    budget.check()
                check.check(kafka, found)
        except LimitReached as reached:
            limit = str(reached)
    anomalies = {name: found.counts[name] for name in CLASSES if name in found.counts}
    forbidden = tuple(name for name in anomalies if name in kafka.rules.forbidden and name in found.examples)
    quoted = run_events.finding(kafka)
    if quoted is not None and not kafka.system_events("final-read"):
        # A run that ends at its finding leaves records unread, which shows no loss.
        forbidden = tuple(name for name in forbidden if name not in {"unseen", "unprocessed"})
    opening = min(forbidden, key=lambda name: name in SYMPTOMS, default=None)
    cause = None if opening is None else found.examples[opening][0]
    if quoted is not None and cause is None:
        cause = attrs.evolve(quoted, text=f"{quoted.text} ({QUOTED})")
    outcome, reason = _decide(kafka, cause, limit)
    return Verdict(
        outcome=outcome,
        reason=reason,
        cause=cause,
        model="kafka",
        algorithm="one pass per guarantee",
        rules=Rules(kafka.rules.name, frozenset(forbidden)).describe(anomalies),
        anomalies=anomalies,
        forbidden=forbidden,
        examples={name: found.examples.get(name) or found.allowed_examples[name] for name in anomalies},
        partitions=_partitions(kafka, found, forbidden, complete=not limit),
        witness=() if cause is None else cause.operations,
        operations=kafka.operations,
        quoted=quoted,
        left_out=run_events.left_out(kafka),
        advice=_NAME_THE_GUARANTEE if opening in OF_ANY_WORKER and not kafka.rules.names_worker else "",
        prepare_seconds=checking - began,
        check_seconds=time.perf_counter() - checking,
    )


def _decide(kafka: KafkaHistory, cause: Anomaly | None, limit: str) -> tuple[Outcome, str]:
    if cause is not None:
        return Outcome.VIOLATED, cause.text if run_events.is_of_drill(cause) else f"{cause.name}: {cause.text}"
    if not kafka.operations:
        return Outcome.UNKNOWN, nothing_to_check(0)
    if limit:
        return Outcome.UNKNOWN, limit
    incomplete = kafka.system_events("incomplete")
    if incomplete:
        return Outcome.UNKNOWN, "; ".join(str(event.value) for event in incomplete)
    if not kafka.has_result():
        return Outcome.UNKNOWN, nothing_to_check(kafka.operations)
    return Outcome.HOLDS, "no forbidden anomaly"


def _partitions(
    kafka: KafkaHistory, found: Anomalies, forbidden: tuple[str, ...], *, complete: bool
) -> dict[Any, Outcome]:
    """The verdict of each partition. It is unknown if a limit ended the checks, or the run ended before its read."""
    partitions = {}
    for key in sorted(kafka.partitions, key=lambda key: (type(key).__name__, key)):
        broken = found.by_key.get(key, set()) & kafka.rules.forbidden
        if broken.intersection(forbidden):
            partitions[key] = Outcome.VIOLATED
        else:
            partitions[key] = Outcome.HOLDS if complete and not broken else Outcome.UNKNOWN
    return partitions
