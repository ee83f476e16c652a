"""Checks the runs in which the power of one broker or of all fails with `--fsync interval`.

These are the runs of the profile `blackout`, about an eighth of `swarm`, and half of the runs of the other profiles with disk faults, if
they get `--fsync interval` and write no traces. The power sometimes fails soon after a kill. These runs have no operators, the clients
of `swarm` that send valid and invalid admin requests.

Such a cluster may lose recent records, and gives their offsets out again. The checkers of histories would report that in a dozen ways. So
`allowances.py` permits those anomalies for the lost records, and these checks take their place. They read the history and the record of the
disks' losses, and know nothing of the order in which a broker syncs.

* A new leader lacks only committed batches that a power cut has taken.
* The last read has each other acknowledged record, and none twice.
* Each transaction is whole or absent, with its offsets. If one hangs, the run does not converge.
* A group has got each record below its committed offset, also one that has the offset of a lost record. `unchecked_offsets.py` has the
  two exceptions.

A consumer that runs on during the loss must compare leader epochs itself, and the simulated ones do not. So they lose their power
together with the records, and their groups resume from the committed offsets. Producers and the members of share groups run on.
"""

from __future__ import annotations

import json
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from typing import Any, Final

from tautolog.campaign import sharing
from tautolog.campaign.allowances import OF_REWINDS, allow, values_of
from tautolog.campaign.applications import COPIERS, ReadingApplication, key_of
from tautolog.campaign.participants import Participants
from tautolog.campaign.unchecked_offsets import GroupOffset, LostBatch, UncheckedOffsets
from tautolog.core.metadata.names import SHARE_STATE_TOPIC
from tautolog.core.share.records import Key, decode_key
from tautolog.invariants.hook_names import no_hook
from tautolog.invariants.logs import Entry
from tautolog.invariants.observer import Observer, Replica, Rule
from tautolog.invariants.refinement.share import ShareTrace
from tautolog.protocol.topic_partition import TopicPartition
from tautolog.sim.faults import Fault
from tautolog.sim.guarantees import CheckFailed, Guarantee
from tautolog.sim.losses import Cause, Loss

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
        self._lost: list[LostBatch] = []
        self._cut_ns = 0
        self._unchecked: list[tuple[GroupOffset, range]] = []
        self.share_loss_ns: dict[Key, int] = {}
        """For each share-partition that has lost a stored state, the time of its first loss."""
        for broker in participants.brokers:
            broker.disk.losses.observers.append(self._restart_consumers)

    def _restart_consumers(self, losses: list[Loss]) -> None:
        folders = tuple(f"{key_of(*partition)}@" for partition in self._shared.partitions())
        if any(loss.destroyed and loss.folder.startswith(folders) for loss in losses):
            self._cut_ns = self._world.now_ns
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
        if topic in self._shared.topics:
            offsets = range(entry.base, entry.end)
            self._lost.append(LostBatch((topic, index), offsets, replica.leader_epoch, self._cut_ns))
            self._shared.lost_ns.update({((topic, index), offset): self._world.now_ns for offset in offsets})
            self._lost_values.update(values_of(entry))
        for record in entry.records if topic == SHARE_STATE_TOPIC else ():
            if record.key:
                self.share_loss_ns.setdefault(decode_key(record.key), self._world.now_ns)

    @no_hook
    def broken(self, share: ShareTrace) -> Iterator[CheckFailed]:
        """Compare the last read with what the clients have sent and got."""
        events = [json.loads(line) for line in self._shared.recorder.history().splitlines()]
        visible = Counter(value for records in self._shared.read.values() for value in records.values())
        groups = {event["process"]: event["group"] for event in events if "group" in event}
        self._unchecked = list(self.observer.rule(UncheckedOffsets).beyond(self._lost, events))
        resets = list(self._resets(events, groups))
        for reset in resets:
            allow(
                self._shared, OF_REWINDS, group=reset.group, key=key_of(*reset.partition), offsets=[0, reset.offset - 1]
            )
        yield from self._of_writes(events, visible)
        yield from self._of_groups(events, groups)
        yield from self._of_copies(visible, [reset for reset in resets if reset.group == COPIERS])
        yield from self._of_share_group(share)

    def _resets(self, events: list[Any], groups: dict[int, str]) -> Iterator[GroupOffset]:
        """Yield an unchecked offset for each time that a member has found it out of range, and has gone back to the start."""
        for event in (event for event in events if event["f"] == "trouble"):
            place = groups.get(event["value"]["process"]), event["value"]["key"]
            causes = [
                unchecked
                for unchecked, _ in self._unchecked
                if (unchecked.group, key_of(*unchecked.partition)) == place and unchecked.time_ns <= event["time"]
            ]
            if causes:
                yield max(causes, key=lambda unchecked: unchecked.offset)

    def _may_skip(self, group: str, partition: TopicPartition, offset: int, time_ns: int) -> bool:
        return any(
            (unchecked.group, unchecked.partition) == (group, partition)
            and offset in lost
            and unchecked.time_ns <= time_ns
            for unchecked, lost in self._unchecked
        )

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

    def _of_copies(self, visible: Counter[int], resets: list[GroupOffset]) -> Iterator[CheckFailed]:
        """Offsets without their records leave no copy, and records without their offsets leave two. A copy can outlive its input."""
        copies = Counter(source for value, source in self._shared.copies.items() if value in visible)
        for partition, records in self._shared.read.items():
            committed = self._shared.committed.get((COPIERS, partition), 0)
            for offset in (offset for offset in records if offset < committed):
                count = copies[key_of(*partition), offset]
                least = 0 if self._may_skip(COPIERS, partition, offset, self._world.now_ns) else 1
                inputs = 1 + sum(lost.partition == partition and offset in lost.offsets for lost in self._lost)
                repeats = sum(reset.partition == partition and offset < reset.offset for reset in resets)
                if not least <= count <= inputs + repeats:
                    text = f"the record at offset {offset} of {key_of(*partition)} has {count} committed copies"
                    yield CheckFailed(1, text, Guarantee.ATOMIC_TRANSACTIONS)

    def _of_groups(self, events: list[Any], groups: dict[int, str]) -> Iterator[CheckFailed]:
        """An offset beyond the end is wrong as soon as a member gets it, although a reset to the earliest offset may hide that."""
        partitions = {key_of(*partition): partition for partition in self._shared.partitions()}
        polled: defaultdict[str | None, set[int]] = defaultdict(set)

        def skipped(group: str, partition: TopicPartition, committed: int, time_ns: int) -> Iterator[CheckFailed]:
            # A member that resumes before a power cut is past the records that it takes, and not past their successors.
            later = [lost.offsets for lost in self._lost if lost.partition == partition and lost.cut_ns >= time_ns]
            for offset, value in self._shared.read[partition].items():
                if offset >= committed or value in polled[group] or any(offset in offsets for offsets in later):
                    continue
                if not self._may_skip(group, partition, offset, time_ns):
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
                    yield from skipped(event["group"], partitions[key], committed or 0, event["time"])
        for (group, partition), committed in self._shared.committed.items():
            yield from skipped(group, partition, committed, self._world.now_ns)

    def _of_share_group(self, share: ShareTrace) -> Iterator[CheckFailed]:
        """The history cannot show this, because a delivery counts even if its response is lost."""
        for partition, records in self._shared.read.items() if self._participants.share_members else ():
            for offset in records if partition[0] == sharing.TOPIC else ():
                if not share.has_acquired(partition[1], offset, self._shared.lost_ns.get((partition, offset), 0)):
                    text = f"the share group has skipped the record at offset {offset} of {key_of(*partition)}"
                    yield CheckFailed(1, text, Guarantee.NO_SKIPPED_RECORDS)
