"""Checks that the steps of the brokers are steps of the proved models. `refinement` translates them.

The other checks end a run at the wrong step. This one validates its traces when it is asked, usually after the run,
because a translator needs the whole course of a subject to choose its bounds. Its caller reports a rejection after the
findings of the other checks and of the checkers, which say what the clients have lost.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager
from typing import Final

from tautolog.core.broker import Broker
from tautolog.invariants import Check
from tautolog.invariants.model_reports import ModelReport, Rejection, combined
from tautolog.invariants.refinement.cluster import DEFAULT_MODELS, MODELS, ClusterTraces
from tautolog.invariants.refinement.lines import Line, files_of
from tautolog.invariants.refinement.subjects import SubjectTrace, in_order
from tautolog.sim.blame import SimulatorError
from tautolog.sim.clients.consumer import Consumer
from tautolog.sim.clients.producer import Producer
from tautolog.sim.disk import SimDisk
from tautolog.sim.guarantees import OF_MODELS, CheckFailed
from tautolog.sim.process import NodeFailed
from tautolog_modelcheck.conform.trace_file import recording_of
from tautolog_modelcheck.conform.validate import Validator
from tautolog_spec.models import load

OF_CLIENTS: Final = ("groups", "idempotence")
"""The models whose traces also need `observe_client`. They know only the clients of fixed workloads."""
OF_BROKERS: Final = tuple(model for model in MODELS if model not in OF_CLIENTS)


class ModelCheck(Check):
    """Checks the `models`. It also follows the `traced` ones, but only to write their files."""

    def __init__(self, now_ns: Callable[[], int], models: Collection[str], traced: Collection[str] = ()) -> None:
        self.models = [model for model in MODELS if model in models]
        followed = [model for model in MODELS if model in models or model in traced]
        self.needs_clients = any(model in OF_CLIENTS for model in followed)
        self._traces = ClusterTraces(now_ns, followed) if followed else None
        self._rejected_parts: dict[Rejection, list[Line]] = {}

    def watch(self, broker: Broker, disk: SimDisk) -> None:
        if self._traces is not None:
            self._traces.watch(broker, disk)

    def observe_client(self, client: object) -> None:
        """Call this after each step of a producer or a member of a group, if the check `needs_clients`."""
        assert self._traces is not None
        if isinstance(client, Producer):
            self._traces.observe_sender(client)
        elif isinstance(client, Consumer) and client.membership is not None:
            self._traces.observe_member(client)

    def reports(self) -> dict[str, ModelReport]:
        """Validate the steps up to now. Raises `SimulatorError` if a translator has a bug."""
        if self._traces is None or not self.models:
            return {}
        with _blaming_the_translators():
            traces = self._traces.traces()
            return {
                model: combined(self._report(trace) for trace in traces if trace.model == model)
                for model in self.models
            }

    def _report(self, trace: SubjectTrace) -> ModelReport:
        rejection = next(filter(None, (self._rejection(trace, part) for part in trace.parts)), None)
        if rejection is None and (unknown := trace.unknown) is not None:
            rejection = Rejection(
                trace.model, trace.subject, unknown.text, f"broker-{unknown.node_id}", unknown.time_ns
            )
        return ModelReport(trace.checked, trace.unchecked, trace.ended, rejection)

    def _rejection(self, trace: SubjectTrace, part: list[Line]) -> Rejection | None:
        lines = list(in_order(part))
        recording = recording_of(lines)
        conformance = Validator(load(trace.model), recording.bounds).run(recording)
        if conformance.verdict == "holds":
            return None
        if conformance.verdict == "unknown":
            raise RuntimeError(
                f"the trace of {trace.model} for {trace.subject!r} says too little: {conformance.reason}"
            )
        line = part[conformance.line - 1]
        reason = "; ".join(filter(None, [conformance.reason, conformance.detail]))
        broker = line["node"] if line.get("node", "").startswith("broker-") else ""
        rejection = Rejection(trace.model, trace.subject, reason, broker, line["time"])
        self._rejected_parts[rejection] = lines
        return rejection

    def files(self) -> dict[str, bytes]:
        """A trace file for each followed model, with one of its subjects."""
        with _blaming_the_translators():
            return {} if self._traces is None else self._traces.files()

    def rejected_files(self) -> dict[str, bytes]:
        """For each model, the earliest trace that `reports` has rejected."""
        latest_first = sorted(self._rejected_parts, key=lambda rejection: -rejection.time_ns)
        return files_of({rejection.model: self._rejected_parts[rejection] for rejection in latest_first})


@contextmanager
def _blaming_the_translators() -> Iterator[None]:
    try:
        yield
    except TimeoutError:  # the time limit of a test
        raise
    except Exception as error:
        raise SimulatorError.of(error) from error


def failure_of(rejection: Rejection) -> NodeFailed:
    """A rejection in the form in which the other checks stop a broker."""
    broker = rejection.broker or "broker-1"  # a history has each failure under a broker
    error = CheckFailed(int(broker.removeprefix("broker-")), str(rejection), OF_MODELS[rejection.model])
    return NodeFailed(broker, error)


def chosen_models(choice: object, offered: Collection[str] = MODELS) -> tuple[str, ...]:
    """The names for a value of `check_models`: a list of names, or true for the usual ones. Raises `ValueError`."""
    if isinstance(choice, bool):
        return tuple(DEFAULT_MODELS) if choice else ()
    if not isinstance(choice, list | tuple) or any(name not in list(offered) for name in choice):
        raise ValueError(f"expected true, false, or a list of names among {', '.join(offered)}")
    return tuple(choice)
