"""The differences that fail no broker, each as a narrow predicate with its reason, in a module for each subject.

An entry names its APIs and fields, and its predicate must say exactly when the difference is right, because a defect
can show in the same field. It asks the reference for the state of a broker (`alternatives.py`). For each behaviour or
bug of Apache Kafka, tests replay recorded responses, in which the reference must still differ. A comparison of Tautolog
with itself must need none of those entries.
"""

from __future__ import annotations

from tautolog.testing.conformance.compare.allowed import (  # noqa: F401  # they add their entries
    assignments,
    fetch_limits,
    fetches,
    general,
    groups,
    groups_848,
    leaves,
    member_epochs,
    offsets,
    producers,
    reads,
    share_assignments,
    share_offsets,
    shares,
    transactions,
    unused_groups,
)
from tautolog.testing.conformance.compare.allowed.entries import ALLOWED, Allowed, Case, Status, entry_for

__all__ = ["ALLOWED", "Allowed", "Case", "Status", "entry_for"]
