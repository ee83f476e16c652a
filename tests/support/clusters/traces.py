"""Checks traces of running brokers against the models."""

from __future__ import annotations

from itertools import count

from tautolog.campaign.run import run_seed
from tautolog.core.broker import Broker
from tautolog.invariants.refinement.cluster import ClusterTraces
from tautolog.invariants.refinement.subjects import in_order
from tautolog_checkers import Outcome
from tautolog_modelcheck.conform.trace_file import parse_trace, recording_of
from tautolog_modelcheck.conform.validate import Validator
from tautolog_spec.models import load


def validated(lines):
    """Whether the lines of a trace file are a behaviour of their model."""
    recording = parse_trace(lines)
    return Validator(load(recording.model), recording.bounds).run(recording)


def rejection(trace):
    """Why the model rejects a `SubjectTrace`. The text is empty if it conforms."""
    for part in trace.parts:
        recording = recording_of(in_order(part))
        conformance = Validator(load(trace.model), recording.bounds).run(recording)
        if conformance.verdict != "holds":
            return conformance.reason
    return "" if trace.unknown is None else trace.unknown.text


def traced_brokers(monkeypatch, owner, name, *models):
    """Let `owner.name` create brokers that these models follow. The time of their traces counts the observations."""
    traces = ClusterTraces(count().__next__, models)

    def make_broker(*arguments, **options):
        broker = Broker(*arguments, **options)
        traces.watch(broker, broker.storage)
        return broker

    monkeypatch.setattr(owner, name, staticmethod(make_broker) if isinstance(owner, type) else make_broker)
    return traces


def failures(profile, seeds, *, traced=False):
    """Run these seeds. Return the failed runs, and the wrong steps in their traces."""
    found = []
    for seed in seeds:
        result = run_seed(seed, profile, traced=traced or profile.traceable)
        if result.outcome is not Outcome.HOLDS:
            found.append(f"seed {seed}: {result.verdict.reason}")
        for model, trace in result.traces.items():
            conformance = validated(trace.decode().splitlines())
            if conformance.verdict != "holds":
                found.append(f"seed {seed}: line {conformance.line} of {model}: {conformance.reason}")
    return found
