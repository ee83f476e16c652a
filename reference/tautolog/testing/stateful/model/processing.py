"""Exactly-once processing: each input below the committed offset of a group has one output, and no other input has any."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping

from tautolog.protocol.topic_partition import TopicPartition
from tautolog.testing.stateful.checks.history import key_of
from tautolog.testing.stateful.model.groups import GroupsModel
from tautolog.testing.stateful.model.records import RecordsModel, SentRecord
from tautolog.testing.stateful.model.transactions import Transaction
from tautolog.testing.stateful.model.violations import Violation, Violations


class ProcessingModel:
    """The consume-transform-produce loops of a run."""

    def __init__(self, violations: Violations, records: RecordsModel, groups: GroupsModel) -> None:
        self._at_least_once: set[str] = set()
        """The groups that have also polled or committed outside of such a loop."""
        self._outputs: dict[str, dict[int, dict[int, Transaction]]] = defaultdict(lambda: defaultdict(dict))
        """By group and by the number of an input, the number and the transaction of each output."""
        self._violations, self._records, self._groups = violations, records, groups

    def transformed(self, group: str, number: int, output: int, transaction: Transaction) -> None:
        """A member of the group has sent an output for the input with this number."""
        self._outputs[group][number][output] = transaction

    def consumed_without_output(self, group: str) -> None:
        """A member of the group has polled or committed outside of such a loop."""
        self._at_least_once.add(group)

    def check(self, offsets: Mapping[tuple[str, TopicPartition], int]) -> None:
        """All transactions have ended, a consumer has read all outputs, and the groups have these committed offsets."""
        for (group, place), committed in offsets.items():
            topic = self._records.topics[place[0]]
            may_repeat = group in self._at_least_once or place[0] in self._groups.topics_with_expired_offsets
            if group in self._outputs and not may_repeat and not topic.reuses_offsets:
                for sent in self._records.durable(place, 0, topic.partitions[place[1]].end):
                    self._check_input(group, sent, committed)

    def _check_input(self, group: str, sent: SentRecord, committed: int) -> None:
        attempts = self._outputs[group][sent.number]
        outputs = [number for number, transaction in attempts.items() if transaction.state == "committed"]
        expected = int((sent.offset or 0) < committed)
        self._violations.tested("not-exactly-once", "processed inputs", bool(attempts))
        if len(outputs) == expected:
            return
        if not outputs and (self._records.may_be_removed(sent) or any(map(self._is_undecided, attempts.values()))):
            return
        suspicions = [what for transaction in attempts.values() for what in transaction.if_missing()]
        suspicions += () if outputs else self._records.if_missing(sent)
        for offsets, violation in self._groups.progress[group, sent.place].jumps:
            suspicions += violation.suspicions if sent.offset in offsets else ()
        written = " and ".join(f"record {number}" for number in outputs) or "nothing"
        text = (
            f"for record {sent.number} at offset {sent.offset} of {key_of(sent.place)}, group {group} has written "
            f"{written}, and its committed offset is {committed}"
        )
        self._violations.append(Violation("not-exactly-once", text, sent.place, sent.number, tuple(suspicions)))

    def _is_undecided(self, transaction: Transaction) -> bool:
        """Whether it may have committed outputs that were removed before any consumer got them."""
        return transaction.may_commit and any(map(self._records.why_shortened, transaction.topics))
