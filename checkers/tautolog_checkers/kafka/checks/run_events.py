"""broker-failed and unconverged: a broker stopped, or the run did not finish all work.

* broker-failed: a broker stopped because of an internal error (event `failed` of a broker). If the error is a broken invariant,
  the field `guarantee` of the event says which guarantee it protects. Release 0.4 recorded a failed test of a single part (a drill) as such
  an event of the first broker, although no broker of the history has stopped.
* unconverged: after all faults had ended and clients sent nothing new, something was still open when the time limit was
  reached (event `quiet` of the cluster).

Counted per event.

The events `finding` and `left-out` belong to no class. A verdict only quotes them.
"""

from __future__ import annotations

from tautolog_checkers.kafka.kafka_history import KafkaHistory
from tautolog_checkers.verdict import Anomalies, Anomaly

FAILED, UNCONVERGED = "broker-failed", "unconverged"
LONGEST_GUARANTEE = 200
"""Commands print the guarantee as one line, and anybody can write a history."""
_OF_DRILLS = ("in the drill of ", "in a drill of ")
"""Only the text marks a drill in a stored history."""
_NO_CRASH = "no part of the system may stop because of its own bug"


def is_of_drill(anomaly: Anomaly) -> bool:
    """Whether the anomaly is a failed drill. Then the name of its class would mislead a reader."""
    return anomaly.name == FAILED and anomaly.text.startswith(_OF_DRILLS)


def _guarantee(named: object) -> str:
    return named[:LONGEST_GUARANTEE] if isinstance(named, str) and named.isprintable() else ""


def finding(history: KafkaHistory) -> Anomaly | None:
    """What the run itself has found. It has seen more than its history has, so no check can refute that."""
    for event in history.system_events("finding"):
        fields = event.value if isinstance(event.value, dict) else {}  # a finding of any shape is a failure
        name, text = str(fields.get("name", "finding")), str(fields.get("text", event.value))
        guarantee = _guarantee(fields.get("guarantee")) or "the run's own checks must hold"
        return Anomaly(name, None, (), text, guarantee=guarantee)
    return None


def left_out(history: KafkaHistory) -> dict[str, str]:
    """The topics whose operations the history lacks, each with the reason."""
    values = [event.value for event in history.system_events("left-out") if isinstance(event.value, dict)]
    return {str(topic): str(reason) for value in values for topic, reason in value.items()}


def check(history: KafkaHistory, anomalies: Anomalies) -> None:
    """Each event that reports a failure."""
    for event in history.system_events("failed"):
        if event.process.startswith("broker"):
            guarantee = _guarantee((event.extra or {}).get("guarantee"))
            text = str(event.value).partition(": ")[2]
            if text.startswith(_OF_DRILLS):
                guarantee = guarantee or _NO_CRASH
            else:
                text = f"{event.process} stopped: {event.value}"
            anomalies.add(FAILED, None, (event.index,), "{}", text, guarantee=guarantee)
    for event in history.system_events("quiet"):
        if isinstance(event.value, dict) and event.value.get("converged") is False:
            open_ = "; ".join(map(str, event.value.get("waiting") or ["no details"]))
            anomalies.add(UNCONVERGED, None, (event.index,), "still open at the end: {}", open_)
