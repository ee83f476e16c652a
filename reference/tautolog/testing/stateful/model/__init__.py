"""What Kafka guarantees to its clients, as lists of records, transactions and committed offsets.

The model hears what clients ask and what they see. It knows nothing of brokers or replicas, so it fits any Kafka.

1. An offset has one record, and a record has one offset. A partition grows only at its end, in the order of each producer.
2. Consumers get records as they were sent. They get none that was refused, and none of an open or aborted transaction.
3. A record is *durable* when a client has seen it at an offset, and its transaction has committed. No consumer skips a durable
   record, and each whole read finds it. Only retention, compaction and the deletion of its topic can remove it.
4. A transaction has one outcome. A new producer with its transactional id aborts it, and fences the old producer.
5. A group gets back the offset that it has committed last. A partition has one owner, and only that owner commits.
6. A loop that commits its offsets together with its outputs writes one output for each input.

A call without a result may take effect at any later time, or never. So the model requires nothing of it until a client sees its effect.

Read `records` and `tombstones` for 1 to 3, `transactions` for 4, `groups` and `generations` for 5, and `processing` for 6. Each adds its findings to the list in
`violations`, and raises nothing. `late_requests` then picks out the violations that a known flaw of the protocol explains.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import count

from tautolog.testing.stateful.model.groups import GroupsModel
from tautolog.testing.stateful.model.late_requests import Blame, blame
from tautolog.testing.stateful.model.processing import ProcessingModel
from tautolog.testing.stateful.model.records import RecordsModel
from tautolog.testing.stateful.model.transactions import TransactionsModel
from tautolog.testing.stateful.model.violations import Violations


class Model:
    """The model of one run."""

    def __init__(self, now_ms: Callable[[], float], time_scale: int = 1) -> None:
        self.now_ms: Callable[[], int] = lambda: int(now_ms()) * time_scale
        """The time of the brokers. Reports have that of the run."""
        self.violations = Violations(now_ms)
        self.moment = count(1).__next__
        """Returns a larger number at each call, which orders the events of all clients."""
        self.records = RecordsModel(self.violations, self.moment, self.now_ms)
        self.transactions = TransactionsModel(self.violations)
        self.groups = GroupsModel(self.violations, self.moment, self.records)
        self.processing = ProcessingModel(self.violations, self.records, self.groups)

    def blame(self) -> Blame:
        """The violations until now, each once."""
        return blame(dict.fromkeys(self.violations), self.transactions.begun)
