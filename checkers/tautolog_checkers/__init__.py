"""Checkers: decide whether a recorded history keeps the guarantees of Kafka, or of another object.

They work for any system, because they use only the requests of clients and the answers.

    from tautolog_checkers import check_history

    verdict = check_history(events)  # dictionaries with process, type, f and value
    verdict.outcome, verdict.anomalies, verdict.reason
"""

from tautolog_checkers.checker import check_history
from tautolog_checkers.verdict import Outcome, Verdict

__all__ = ["Outcome", "Verdict", "check_history"]
