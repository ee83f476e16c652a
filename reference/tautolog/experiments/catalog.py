"""All experiments, by name: in the simulator, and with real processes."""

from __future__ import annotations

from typing import Final

from tautolog.experiments import broker_crash, burst, cut_off_consumer
from tautolog.experiments.experiment import Experiment
from tautolog.experiments.systems import comparison

EXPERIMENTS: Final[dict[str, Experiment]] = {
    one.name: one
    for one in (broker_crash.EXPERIMENT, burst.EXPERIMENT, cut_off_consumer.EXPERIMENT, comparison.EXPERIMENT)
}


def __getattr__(name: str) -> dict[str, Experiment]:
    """Load `WITH_PROCESSES` when it is used, because only these experiments need the client libraries."""
    if name != "WITH_PROCESSES":
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    from tautolog.experiments import broker_crash_tcp, burst_tcp, cut_off_consumer_tcp  # noqa: PLC0415  # see above

    modules = broker_crash_tcp, burst_tcp, cut_off_consumer_tcp, comparison  # the last one has no simulated run
    return {module.EXPERIMENT.name: module.EXPERIMENT for module in modules}
