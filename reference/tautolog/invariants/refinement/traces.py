"""The traces of one simulated run. They see brokers and producers after each of their steps. These do not know it."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from tautolog.invariants.refinement.cluster import MODELS, ClusterTraces
from tautolog.invariants.refinement.disks import RecordOnDisks
from tautolog.invariants.refinement.healing import RecordInLogs
from tautolog.invariants.refinement.lines import Line
from tautolog.invariants.refinement.stored_records import StoredRecords


def documents_of(stored: StoredRecords) -> dict[str, list[Line]]:
    """The traces that follow single stored records, by the name of each model. Call this after the run."""
    return {part.model: stored.document(part) for part in (RecordInLogs, RecordOnDisks)}


class Traces(ClusterTraces):
    """The traces of all models, for a run that creates its brokers with `make_broker`."""

    def __init__(self, now_ns: Callable[[], int], make_broker: Callable[..., Any], _topic: str) -> None:
        super().__init__(now_ns, MODELS)
        self._make_broker = make_broker

    def make_broker(self, *arguments: Any, **options: Any) -> Any:
        """Create a broker, and observe it from its start on."""
        broker = self._make_broker(*arguments, **options)
        self.watch(broker, broker.storage)
        return broker
