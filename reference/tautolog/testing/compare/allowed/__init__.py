"""The differences that fail no broker, each as a narrow predicate with its reason, in a module for each subject.

A predicate must say exactly when the difference is right, because a defect can show in the same field. Tautolog itself
needs none of these entries: its tests demand that a comparison with it uses none. For each behaviour or bug of Apache
Kafka they also replay recorded responses, in which the reference must still differ.
"""

from __future__ import annotations

from tautolog.testing.compare.allowed import (  # noqa: F401  # they add their entries
    assignments,
    fetches,
    general,
    groups,
    groups_848,
    leaves,
    member_epochs,
    offsets,
    pending_offsets,
    producers,
    reads,
    share_assignments,
    share_offsets,
    shares,
    transactions,
    unused_groups,
)
from tautolog.testing.compare.allowed.entries import ALLOWED, Allowed, Case, Status, entry_for

__all__ = ["ALLOWED", "Allowed", "Case", "Status", "entry_for"]
