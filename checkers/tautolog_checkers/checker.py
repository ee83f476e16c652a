"""`check_history`: checks a history and returns a verdict. Without a given model, it recognises one from the events."""

from __future__ import annotations

import time
import traceback
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

import attrs

from tautolog_checkers.history.events import Event, History, as_history
from tautolog_checkers.history.formats import read_history
from tautolog_checkers.history.independent_keys import has_independent_keys, with_keys_in_fields
from tautolog_checkers.history.operations import pair
from tautolog_checkers.history.order import LINES, in_order
from tautolog_checkers.history.problems import HistoryError, short
from tautolog_checkers.history.unread_fields import refuse_unread_fields
from tautolog_checkers.history.values import real
from tautolog_checkers.kafka.checker import check_kafka
from tautolog_checkers.kafka.rules import Rules
from tautolog_checkers.linearizability.checker import check_linearizability
from tautolog_checkers.linearizability.doubts import refuse_doubtful
from tautolog_checkers.linearizability.limits import Budget, LimitReached
from tautolog_checkers.linearizability.models import MODELS, ModelError, adapt, is_ours, load_model
from tautolog_checkers.linearizability.models.base import Model, ShapeError
from tautolog_checkers.linearizability.models.collection import Counter, ReturningCounter, has_returned_counts
from tautolog_checkers.linearizability.recognise import KNOWN, recognise_model
from tautolog_checkers.verdict import Outcome, Verdict
from tautolog_files import parse_json


class CheckError(ValueError):
    """The history cannot be checked as requested. The message is one sentence."""


def check_history(
    events: History | Iterable[Event | Mapping[str, Any]] | str | Path,
    rules: Rules | str | None = None,
    *,
    model: str | Model | type | None = None,
    ww_edges: bool = False,
    initial: str | None = None,
    budget: Budget | None = None,
    certificate: bool = False,
    ignore_times: bool = False,
) -> Verdict:
    """Check a history.

    Args:
        events: a `History` from a reader, events, dictionaries with the fields of a JSON line, or the path of a file.
        rules: for sends and polls, which anomalies are forbidden. Defaults to the rules named in the history, or else
            to `default`.
        model: the name of a model, `MODULE:CLASS`, or an object with a `step`. Auto-detected by default.
        ww_edges: for sends and polls, whether cycles include the order of writes within a partition.
        initial: the initial state, as JSON.
        budget: time and memory limits.
        certificate: for a history that holds, whether to find an order that explains all results.
        ignore_times: whether to take the events in the given order, even if their times or indexes contradict it.

    Returns:
        The verdict. It is `unknown` if no operation has succeeded.

    Raises:
        HistoryError: the history is malformed.
        CheckError: the model or the rules do not exist, the model is not recognised, an option does not fit the model, or a
            user-supplied model failed.

    """
    began = time.perf_counter()
    history = read_history(events) if isinstance(events, str | Path) else as_history(events)
    order = LINES
    if not ignore_times:
        history, order = in_order(history)
    is_stock_model = model is None or (isinstance(model, str) and model in MODELS)  # a user's model may read pairs
    independent_keys = is_stock_model and has_independent_keys(history)
    if independent_keys:
        history = with_keys_in_fields(history)
    verdict = _check(history, rules, model, ww_edges=ww_edges, initial=initial, budget=budget, certificate=certificate)
    prepared = time.perf_counter() - began - verdict.check_seconds - verdict.witness_seconds
    return attrs.evolve(verdict, prepare_seconds=prepared, order=order, independent_keys=independent_keys)


def _check(
    history: History,
    rules: Rules | str | None,
    model: str | Model | type | None,
    *,
    ww_edges: bool,
    initial: str | None,
    budget: Budget | None,
    certificate: bool,
) -> Verdict:
    if model is None:
        model = recognise_model(history)
        if model is None:
            if not any(True for _ in pair(history, KNOWN)):  # `pair` refuses a completion without an invocation
                return Verdict(outcome=Outcome.UNKNOWN, reason="no operations")
            raise CheckError("the model cannot be inferred from the history; name one with --model")
    if model == "kafka":
        if initial is not None:
            raise CheckError("--initial sets a model's initial state, but this is a history of sends and polls")
        refuse_unread_fields(history, keys=False)
        return check_kafka(history, rules, ww_edges=ww_edges, budget=budget)
    try:
        chosen = load_model(model) if isinstance(model, str) else adapt(model() if isinstance(model, type) else model)
        first = None if initial is None else chosen.state(parse_json(initial, parse_float=real))
    except ModelError as error:
        raise CheckError(str(error)) from error
    except ShapeError as error:
        raise CheckError(f"--initial: expected {error.expected} for {model}") from error
    except ValueError as error:
        raise CheckError(f"--initial: expected JSON, found {short(initial)}") from error
    if rules is not None:
        raise CheckError(f"--rules is for sends and polls; this is a history of {chosen.name}")
    if ww_edges:
        raise CheckError(f"--ww-deps is for sends and polls; this is a history of {chosen.name}")
    refuse_unread_fields(history, keys=is_ours(chosen))
    if type(chosen) is Counter and has_returned_counts(history):
        chosen = ReturningCounter()
    try:
        verdict = check_linearizability(history, chosen, initial=first, budget=budget, certificate=certificate)
        if verdict.outcome is Outcome.VIOLATED and is_ours(chosen):
            refuse_doubtful(history, chosen, first, budget)
    except (HistoryError, LimitReached, MemoryError):
        raise
    except Exception as error:
        if is_ours(chosen):
            raise
        what = f"{_place(error)}{type(error).__name__}: {error}"
        hint = (
            " (a state must be hashable, such as a tuple, a frozenset, a number or a string)"
            if "unhashable" in what
            else ""
        )
        raise CheckError(f"the model {chosen.name} failed: {what}{hint}") from error
    return verdict


def _place(error: Exception) -> str:
    """The file and the line where an exception was raised."""
    frame = traceback.extract_tb(error.__traceback__)[-1]
    return f"{Path(frame.filename).name}:{frame.lineno}: "
