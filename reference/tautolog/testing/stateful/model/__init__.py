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
`faults` says what each kind of fault excuses. The checks also accept these observations:

* `skipped-record`: a missed tombstone, except within `delete.retention.ms`, on one broker, and without a fault.
* `two-owners`, `zombie-commit`, `early-handover`: generations that restart when all sessions could have ended, because
  a broker may remove an empty group.
* `wrong-lookup`: a search by time that finds nothing after a deletion of records, as in Apache Kafka.
* `undelivered-record`: a record that is missing after five lost responses, which use up its deliveries.
* `undeleted-record`: deleted records that return after a fault of real brokers, because Apache Kafka stores the start
  offset only once a minute.

Only the model changes its state. A client calls the method that names what it has asked or observed, such as
`records.polled` or `groups.revoked`, and passes back the handles that it has got, such as a `SentRecord`.
An import contract keeps the broker, the simulator and the clients out of this package.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import count

from tautolog.testing.stateful.model.faults import FaultsModel, KnownSettings
from tautolog.testing.stateful.model.groups import GroupsModel
from tautolog.testing.stateful.model.late_requests import FLAW_NAME, Blame, blame
from tautolog.testing.stateful.model.processing import ProcessingModel
from tautolog.testing.stateful.model.records import RecordsModel
from tautolog.testing.stateful.model.transactions import TransactionsModel
from tautolog.testing.stateful.model.violations import Violations


class Model:
    """The model of one run."""

    def __init__(self, now_ms: Callable[[], float], time_scale: int = 1, settings: KnownSettings | None = None) -> None:
        self.now_ms: Callable[[], int] = lambda: int(now_ms()) * time_scale
        """The time of the brokers. Reports have that of the run."""
        self.violations = Violations(now_ms)
        self.moment = count(1).__next__
        """Returns a larger number at each call, which orders the events of all clients."""
        self.faults = FaultsModel(self.moment, self.now_ms, settings)
        self.records = RecordsModel(self.violations, self.moment, self.now_ms, self.faults)
        self.transactions = TransactionsModel(self.violations)
        self.groups = GroupsModel(self.violations, self.moment, self.now_ms, self.records, self.faults)
        self.processing = ProcessingModel(self.violations, self.records, self.groups)

    def healed(self) -> None:
        """All faults have ended, and the cluster is whole."""
        self.faults.healed(moment := self.moment())
        self.records.losses_ended(moment)

    def incomplete_topics(self) -> dict[str, str]:
        """The topics that may rightly lack records or committed offsets, each with the reason."""
        reasons = dict.fromkeys(self.blame().topics, f"a late request may have changed a transaction ({FLAW_NAME})")
        reasons |= dict.fromkeys(self.groups.topics_with_expired_offsets, "committed offsets have expired")
        return dict(sorted((reasons | self.records.shortened_topics()).items()))

    def blame(self) -> Blame:
        """The violations until now, each once."""
        return blame(dict.fromkeys(self.violations), self.transactions.begun)
