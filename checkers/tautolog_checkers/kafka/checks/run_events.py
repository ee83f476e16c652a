"""broker-failed and unconverged: a broker stopped, or the run did not finish all work.

* broker-failed: a broker stopped because of an internal error (event `failed` of a broker). If the error is a broken invariant,
  the field `guarantee` of the event says which guarantee it protects.
* unconverged: after all faults had ended and clients sent nothing new, something was still open when the time limit was
  reached (event `quiet` of the cluster).

Counted per event.
"""

from __future__ import annotations

from tautolog_checkers.kafka.kafka_history import KafkaHistory
from tautolog_checkers.verdict import Anomalies

FAILED, UNCONVERGED = "broker-failed", "unconverged"
LONGEST_GUARANTEE = 200
"""Commands print the guarantee as one line, and anybody can write a history."""


def check(history: KafkaHistory, anomalies: Anomalies) -> None:
    """Each event that reports a failure."""
    for event in history.system_events("failed"):
        if event.process.startswith("broker"):
            named = (event.extra or {}).get("guarantee")
            guarantee = named[:LONGEST_GUARANTEE] if isinstance(named, str) and named.isprintable() else ""
            anomalies.add(
                FAILED, None, (event.index,), "{} stopped: {}", event.process, event.value, guarantee=guarantee
            )
    for event in history.system_events("quiet"):
        if isinstance(event.value, dict) and event.value.get("converged") is False:
            open_ = "; ".join(map(str, event.value.get("waiting") or ["no details"]))
            anomalies.add(UNCONVERGED, None, (event.index,), "still open at the end: {}", open_)
