"""The traces that follow single stored records."""

from __future__ import annotations

from tautolog.invariants.refinement.disks import RecordOnDisks
from tautolog.invariants.refinement.healing import RecordInLogs
from tautolog.invariants.refinement.lines import Line
from tautolog.invariants.refinement.stored_records import StoredRecords


def documents_of(stored: StoredRecords) -> dict[str, list[Line]]:
    """The traces that follow single stored records, by the name of each model. Call this after the run."""
    return {part.model: stored.document(part) for part in (RecordInLogs, RecordOnDisks)}
