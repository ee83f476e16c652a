"""Gives the verdict on a log in words, for the command and for tests."""

from __future__ import annotations

from collections.abc import Callable, Sequence

import attrs

from tautolog_modelcheck.conform.guarantees import validate_with_guarantees
from tautolog_modelcheck.conform.ids import Numbered, numbered, sizes_of
from tautolog_modelcheck.conform.trace_file import Recording
from tautolog_modelcheck.conform.validate import Conformance, Validator, absent_actions
from tautolog_modelcheck.slips.inert import rows_outside
from tautolog_spec.language import LanguageError, Liveness, Model


@attrs.frozen
class CheckedLog:
    """The `conformance` of a log, and for a violation the lines that explain it."""

    conformance: Conformance
    explanation: Sequence[str] = ()


def check_log(
    recording: Recording,
    whole: Model,
    warn: Callable[[str], None],
    *,
    without: Sequence[str] = (),
    with_ids: bool = True,
    is_shipped: bool = False,
    with_guarantees: bool = True,
    is_complete: bool = False,
) -> CheckedLog:
    """Check a log against the model `whole`. `warn` gets each reason why it could conform by mistake.

    Raises:
        LanguageError: the log names what the model lacks, or the model cannot check it.

    """
    model = whole.without(*without)
    if is_complete and not model.liveness:
        raise LanguageError(f"model {model.name} cannot say what a complete log lacks: list a `Liveness` in `liveness`")
    absent = absent_actions(whole, model)
    log = numbered(recording, model) if with_ids else Numbered(recording, {}, ())
    if not is_shipped:
        for problem in rows_outside(model, sizes_of(model, log.recording.bounds)):
            warn(problem)
    if with_guarantees or is_complete:
        conformance = validate_with_guarantees(model, absent, log.recording, log.ids, is_complete=is_complete)
    else:
        conformance = Validator(model, log.recording.bounds, absent).run(log.recording, log.ids)
    if conformance.verdict == "violated":
        return CheckedLog(conformance, _explanation(model, log, conformance))
    if conformance.verdict == "holds" and not any(event.actions for event in recording.events):
        warn("the log has no action, so it conforms to any model")
    return CheckedLog(conformance)


def _explanation(model: Model, log: Numbered, violation: Conformance) -> list[str]:
    if violation.guarantee:
        guarantee = model.guarantee(violation.guarantee)
        broken = f"the guarantee {guarantee.name} of {model.name}: {guarantee.meaning}"
        if isinstance(guarantee, Liveness):
            return [f"the end after line {violation.line} breaks {broken}", f"  {violation.reason}"]
        lines = [f"line {violation.line} breaks {broken}", "  The model allows these steps, so it has the same bug."]
    else:
        lines = [f"line {violation.line} is impossible in {model.name}: {violation.reason}"]
        wrong = next(event for event in log.recording.events if event.line == violation.line)
        where = f" at {wrong.node}" if wrong.node else ""
        for action in model.actions:
            if action.name in wrong.actions:
                lines.append(f"  {action.name}{where}: {' '.join(action.meaning.split())}")
    if log.counted and _leaves_elements_open(log.recording, model):
        sorts = " and ".join(log.counted)
        lines.append(f"  The log does not name each element. If it lacks some of {sorts}, give the size in `bounds`.")
    return lines


def _leaves_elements_open(recording: Recording, model: Model) -> bool:
    """Whether a hidden event or a missing parameter may concern an element whose id is not in the log."""
    parameters = {action.name: len(action.parameters) for action in model.actions}
    return any(
        event.hidden or any(len(event.values) < parameters.get(name, 0) for name in event.actions)
        for event in recording.events
    )
