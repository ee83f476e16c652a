"""Checks the runs in which the power of one broker or of all fails with `--fsync interval`, which is the default of `tautolog serve`.

Such a cluster may lose recent records, and gives their offsets out again. The checkers of histories would report that in a dozen ways. So if
committed records are lost, and only then, these checks replace those classes. They read the history and the record of the disks'
losses, and know nothing of the order in which a broker syncs.

* A new leader lacks only committed batches that a power cut has taken.
* The last read has each other acknowledged record, and none twice.
* Each transaction is whole or absent, with its offsets. If one hangs, the run does not converge.
* A group has got each record below its committed offset, also one that has the offset of a lost record.

A consumer that runs on during the loss must compare leader epochs itself, and the simulated ones do not. So they lose their power
together with the records, and their groups resume from the committed offsets. Producers and the members of share groups run on.
"""

from __future__ import annotations

import json
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from typing import Any, Final

from tautolog.campaign import sharing
from tautolog.campaign.applications import COPIERS, FILLER, ReadingApplication, key_of
from tautolog.campaign.participants import Participants
from tautolog.core.metadata.names import OFFSETS_TOPIC, SHARE_STATE_TOPIC
from tautolog.invariants.logs import Entry
from tautolog.invariants.observer import Observer, Replica, Rule
from tautolog.invariants.refinement.share import ShareTrace
from tautolog.protocol.topic_partition import TopicPartition
from tautolog.sim.faults import Fault
from tautolog.sim.guarantees import CheckFailed, Guarantee
from tautolog.sim.losses import Cause, Loss

_OF_RECORDS: Final = (
    "inconsistent-offsets", "duplicate", "lost-write", "unseen", "vanished", "committed-unread", "committed-offset-regression",
    "poll-skip", "int-poll-skip", "nonmonotonic-poll", "int-nonmonotonic-poll", "nonmonotonic-send", "int-nonmonotonic-send",
    "consumed-twice", "unprocessed",
)  # fmt: skip
"""The classes of anomalies by which a history shows that a topic of the workload has lost records."""
_OF_COORDINATORS: Final = {
    OFFSETS_TOPIC: (
        "committed-offset-regression",
        "consumed-twice",
        "nonmonotonic-poll",
        "two-owners",
        "zombie-commit",
    ),
    SHARE_STATE_TOPIC: ("redelivered", "beyond-delivery-limit"),
}
"""The same for internal topics. No loss in the log of the transactions may show."""
_MOST_DOWN_MS: Final = 2500
"""A consumer may stay away for so long that its partitions have grown beyond their old ends."""


class Blackouts(Rule):
    """Notes what the cluster of one run loses. Call `broken` after the last read."""

    def __init__(self, observer: Observer, participants: Participants, inject: Callable[[Fault], None]) -> None:
        super().__init__(observer)
        self._participants = participants
        self._inject = inject
        self._shared = participants.shared
        self._world = participants.world
        self._lost_values: set[int] = set()
        self.first_loss_ns: dict[str, int] = {}
        """For each topic that has lost committed records, the time of its first loss."""
        for broker in participants.brokers:
            broker.disk.losses.observers.append(self._restart_consumers)

    def _restart_consumers(self, losses: list[Loss]) -> None:
        folders = tuple(f"{key_of(*partition)}@" for partition in self._shared.partitions())
        if any(loss.destroyed and loss.folder.startswith(folders) for loss in losses):
            stream = self._world.choices.stream("character/consumers-return")
            for process in self._participants.clients:
                if isinstance(process.node, ReadingApplication):
                    fault = Fault(self._world.now_ms, "power-off", (process.name,), stream.between(1, _MOST_DOWN_MS))
                    self._shared.recorder.note(
                        "nemesis", fault.kind, {"target": [process.name], "for_ms": fault.for_ms}
                    )
                    self._inject(fault)

    def losing(self, replica: Replica, entry: Entry) -> None:
        """A power cut has taken the batch. A leader that never had it may be elected only because the others have lost it."""
        disks = (broker.disk for broker in self._participants.brokers)
        if not any(disk.losses.took(Cause.POWER_CUT, replica.log.folder, entry.place) for disk in disks):
            text = f"the new leader lacks the committed batch at offset {entry.base}, which no power cut has taken"
            replica.fail(text, Guarantee.RECORDS_SURVIVE)
        topic, index = replica.committed.topic, replica.committed.partition
        self._shared.recorder.note(
            "cluster", "lost-in-power-cut", {"key": replica.name, "offsets": [entry.base, entry.end - 1]}
        )
        self.first_loss_ns.setdefault(topic, self._world.now_ns)
        for record in entry.records if topic in self._shared.topics else ():
            self._shared.lost_ns[(topic, index), record.offset] = self._world.now_ns
            if not entry.batch.is_control:
                self._lost_values.add(int(record.value.split()[0]) if record.value else FILLER)

    def rules(self, usual: str) -> str:
        """The rules of the checkers: the usual ones, without the classes that the losses of this run explain."""
        allowed: set[str] = set()
        for topic in self.first_loss_ns:
            allowed.update(_OF_RECORDS if topic in self._shared.topics else _OF_COORDINATORS.get(topic, ()))
        if self._participants.share_members and sharing.TOPIC in self.first_loss_ns:
            allowed |= {"unfinished", "corrupt-payload"}  # these take the lost record for the one at its offset
        return f"{usual},allow={'+'.join(sorted(allowed))}" if allowed else usual

    def broken(self, share: ShareTrace) -> Iterator[CheckFailed]:
        """Compare the last read with what the clients have sent and got."""
        events = [json.loads(line) for line in self._shared.recorder.history().splitlines()]
        visible = Counter(value for records in self._shared.read.values() for value in records.values())
        yield from self._of_writes(events, visible)
        yield from self._of_groups(events)
        yield from self._of_copies(visible)
        yield from self._of_share_group(share)

    def _of_writes(self, events: list[Any], visible: Counter[int]) -> Iterator[CheckFailed]:
        for event in (event for event in events if event["f"] in {"send", "txn"}):
            values = [sent[-1] if isinstance(sent, list) else sent for _, _, sent in event["value"]]
            missing = [value for value in values if value not in visible]
            if event["f"] == "txn" and 0 < len(missing) < len(values):
                text = f"a transaction has sent the values {values}, but the last read lacks only {missing}"
                yield CheckFailed(1, text, Guarantee.ATOMIC_TRANSACTIONS)
            if event["type"] == "ok" and (owed := [value for value in missing if value not in self._lost_values]):
                text = f"the last read lacks the acknowledged values {owed}, which no power cut has taken"
                yield CheckFailed(
                    1, text, Guarantee.ATOMIC_TRANSACTIONS if event["f"] == "txn" else Guarantee.RECORDS_SURVIVE
                )
        if twice := [value for value, count in visible.items() if count > 1]:
            yield CheckFailed(1, f"the last read has the values {twice} more than once", Guarantee.IDEMPOTENCE)

    def _of_copies(self, visible: Counter[int]) -> Iterator[CheckFailed]:
        """Offsets without their records leave no copy, and records without their offsets leave two. A copy can outlive its input."""
        copies = Counter(source for value, source in self._shared.copies.items() if value in visible)
        for partition, records in self._shared.read.items():
            committed = self._shared.committed.get((COPIERS, partition), 0)
            for offset in (offset for offset in records if offset < committed):
                count = copies[key_of(*partition), offset]
                if count != 1 and not (count and (partition, offset) in self._shared.lost_ns):
                    text = f"the record at offset {offset} of {key_of(*partition)} has {count} committed copies"
                    yield CheckFailed(1, text, Guarantee.ATOMIC_TRANSACTIONS)

    def _of_groups(self, events: list[Any]) -> Iterator[CheckFailed]:
        """An offset beyond the end is wrong as soon as a member gets it, although a reset to the earliest offset may hide that."""
        groups = {event["process"]: event["group"] for event in events if "group" in event}
        partitions = {key_of(*partition): partition for partition in self._shared.partitions()}
        polled: defaultdict[str | None, set[int]] = defaultdict(set)

        def skipped(group: str, partition: TopicPartition, committed: int) -> Iterator[CheckFailed]:
            for offset, value in self._shared.read[partition].items():
                if offset < committed and value not in polled[group]:
                    text = f"group {group} resumes {key_of(*partition)} at offset {committed}"
                    yield CheckFailed(
                        1, f"{text}, and skips the value {value} at offset {offset}", Guarantee.NO_SKIPPED_RECORDS
                    )

        for event in (event for event in events if event["type"] == "ok"):
            if event["f"] == "poll":
                for records in event["value"][0][1].values():
                    polled[groups.get(event["process"])].update(value for _, value in records)
            elif event["f"] == "committed":
                for key, committed in event["value"].items():
                    yield from skipped(event["group"], partitions[key], committed or 0)
        for (group, partition), committed in self._shared.committed.items():
            yield from skipped(group, partition, committed)

    def _of_share_group(self, share: ShareTrace) -> Iterator[CheckFailed]:
        """The history cannot show this, because a delivery counts even if its response is lost."""
        for partition, records in self._shared.read.items() if self._participants.share_members else ():
            for offset in records if partition[0] == sharing.TOPIC else ():
                if not share.has_acquired(partition[1], offset, self._shared.lost_ns.get((partition, offset), 0)):
                    text = f"the share group has skipped the record at offset {offset} of {key_of(*partition)}"
                    yield CheckFailed(1, text, Guarantee.NO_SKIPPED_RECORDS)
