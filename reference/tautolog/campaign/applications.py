"""The applications of a simulated run. Each is a node that uses a client, and records the results in the history.

The process of an application may crash, pause or be cut off at any step. `SharedState` survives this. Each sent value is a unique
number, followed by padding.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final, TypeAlias

import attrs

from tautolog.core.runtime.node import Reply
from tautolog.core.runtime.ports import Instant
from tautolog.history.recorder import Recorder
from tautolog.protocol.topic_partition import TopicPartition
from tautolog.sim.choices import Stream
from tautolog.sim.clients.admin import Admin
from tautolog.sim.clients.batches import Delivery
from tautolog.sim.clients.consumer import Assigned, Committed, Committing, Consumer, Found, Looking, Revoked, Trouble
from tautolog.sim.clients.fetching import Consumed
from tautolog.sim.clients.link import ClientNode, Destination, Lost
from tautolog.sim.clients.producer import Producer

LARGE_FETCH: Final = 1_048_576
"""The fetch size of consumers after the workload has ended, so that slow consumers catch up quickly."""
COPIERS: Final = "copiers"
"""The group that copies records in transactions."""
SETTLED_MS: Final = 3000
"""How long the last reader waits for more committed records."""


FILLER: Final = -1
"""The number of all records that are not in the history, because compaction or retention may remove them."""


Contents: TypeAlias = dict[TopicPartition, dict[int, int]]
"""Partition -> offset -> value."""


def key_of(topic: str, partition: int) -> str:
    """The name of a partition in the history."""
    return f"{topic}-{partition}"


def value_of(record: Consumed) -> int:
    """The unique number of a record."""
    return FILLER if not record.value else int(record.value.split(b" ", 1)[0])


class SharedState:
    """The state that all applications of a run share. It survives their processes."""

    def __init__(self, recorder: Recorder, topics: dict[str, int]) -> None:
        self.recorder = recorder
        self.topics = topics
        """The topics of the workload and their numbers of partitions."""
        self.unique_keys = False
        """Whether each record of the history has its own key, so that compaction keeps it."""
        self.filled: list[TopicPartition] = []
        """The partitions that also get filler records."""
        self.filled_to: dict[TopicPartition, int] = {}
        """The offset of the last filler record that each of them has confirmed outside of a transaction."""
        self.restarted = False
        """Whether all brokers have started again after the workload."""
        self.quiet = False
        """Whether the workload has ended. Then no new records are sent."""
        self.committed: dict[tuple[str, TopicPartition], int] = {}
        """(group, partition) -> the last offset whose commit was acknowledged."""
        self.ends: dict[TopicPartition, int] = {}
        """The end offset of each partition, from the final read."""
        self.read: Contents = {}
        """The records of the final read."""
        self.copies: dict[int, tuple[str, int]] = {}
        """Value of a copy -> the partition and the offset of the copied record."""
        self.dead_letters = False
        """Whether the share group has a dead-letter topic."""
        self.accepted: set[tuple[int, int]] = set()
        """The partition and the offset of each record that a member of the share group has accepted."""
        self.lost_ns: dict[tuple[TopicPartition, int], int] = {}
        """(partition, offset) -> the last time at which a blackout has lost the committed record there."""

    def partitions(self) -> list[TopicPartition]:
        """All partitions of the workload."""
        return [(topic, number) for topic, count in self.topics.items() for number in range(count)]

    def key_for(self, value: int, *, keyed: bool = False) -> bytes | None:
        """The key of a record of the history."""
        return b"only %d" % value if self.unique_keys else b"%d" % (value % 7) if keyed else None

    def send_filler(self, client: Producer, stream: Stream) -> int:
        """Send a value or a tombstone for one of a few keys. Return the ticket."""
        topic, partition = stream.pick(self.filled)
        value = None if stream.happens(250_000) else b"%d %d" % (FILLER, stream.below(1_000_000))
        return client.send(client.now, topic, value, key=b"%d" % stream.below(4), partition=partition)


class Application:
    """A node that contains a client. It passes each call to the client, and then handles the client's results."""

    def __init__(self, client: ClientNode, shared: SharedState, stream: Stream, owner: str) -> None:
        self.client = client
        self.shared = shared
        self.stream = stream
        self.owner = owner
        self.outbox = client.outbox

    def start(self, now: Instant) -> None:
        """Start the client and the application."""
        self.client.start(now)
        self._begin()
        self._look()

    def receive(self, now: Instant, sender: Destination, message: Reply | Lost) -> None:
        """Pass an answer to the client."""
        self.client.receive(now, sender, message)
        self._look()

    def wake(self, now: Instant) -> None:
        """Run the timers of the client."""
        self.client.wake(now)
        self._look()

    def next_wake(self) -> int | None:
        """The time of the next timer, or None."""
        return self.client.next_wake()

    def unfinished(self) -> list[str]:
        """What the application still has to do after the last restart of the brokers. A run of `swarm` waits for it."""
        return []

    def _begin(self) -> None:
        """Start the application. Called by `start`."""

    def _look(self) -> None:
        """Handle the client's results. Called after every step."""

    def _every(self, draw_ms: Callable[[], int], action: Callable[[], None]) -> None:
        """Repeat `action`, each time after a new random pause."""

        def again() -> None:
            action()
            self.client.after(draw_ms(), again)

        self.client.after(draw_ms(), again)


@attrs.frozen
class SendingHabits:
    """How a producing application behaves."""

    threads: int = 3
    most_sends: int = 3
    least_pause_ms: int = 5
    most_pause_ms: int = 120
    most_padding: int = 60
    keyed: bool = False


class _Sending:
    """One open send operation."""

    __slots__ = ("left", "process", "results", "sends")

    def __init__(self, process: int, sends: list[tuple[str, int]]) -> None:
        self.process = process
        self.sends = sends
        self.left = len(sends)
        self.results: list[Delivery | None] = [None] * len(sends)


class SendingApplication(Application):
    """Several threads that share one producer. Each sends a few records, waits for their results, and repeats this."""

    client: Producer

    def __init__(
        self, client: Producer, shared: SharedState, stream: Stream, owner: str, habits: SendingHabits
    ) -> None:
        super().__init__(client, shared, stream, owner)
        self.habits = habits
        self._tickets: dict[int, tuple[_Sending, int]] = {}
        self.open = 0

    def _begin(self) -> None:
        for _ in range(self.habits.threads):
            self._later(self.shared.recorder.new_process(self.owner))

    def _later(self, process: int) -> None:
        pause_ms = self.stream.between(self.habits.least_pause_ms, self.habits.most_pause_ms)
        self.client.after(pause_ms, lambda: self._send(process))

    def _send(self, process: int) -> None:
        shared, stream = self.shared, self.stream
        if shared.quiet:
            return
        partitions = shared.partitions()
        first = stream.pick(partitions)
        chosen = []
        for _ in range(stream.between(1, self.habits.most_sends)):
            topic, partition = first if stream.happens(700_000) else stream.pick(partitions)
            chosen.append((topic, partition, shared.recorder.new_value()))
        self._send_all(process, chosen)

    def _send_all(self, process: int, chosen: Sequence[tuple[str, int, int]]) -> None:
        """Send values to their topics and partitions, as one operation."""
        shared, stream = self.shared, self.stream
        sending = _Sending(process, [(key_of(topic, partition), value) for topic, partition, value in chosen])
        shared.recorder.invoke(process, "send", [["send", key, value] for key, value in sending.sends])
        self.open += 1
        for number, (topic, partition, value) in enumerate(chosen):
            padding = b"." * stream.below(self.habits.most_padding + 1)
            key = shared.key_for(value, keyed=self.habits.keyed)
            ticket = self.client.send(self.client.now, topic, b"%d %b" % (value, padding), key=key, partition=partition)
            self._tickets[ticket] = (sending, number)

    def _look(self) -> None:
        for delivery in self.client.take():
            sending, number = self._tickets.pop(delivery.ticket)
            sending.results[number] = delivery
            sending.left -= 1
            if not sending.left:
                self._ended(sending)

    def _ended(self, sending: _Sending) -> None:
        outcomes = [delivery.outcome for delivery in sending.results if delivery is not None]
        value: list[Any] = []
        for (key, sent), delivery in zip(sending.sends, sending.results, strict=True):
            known = delivery is not None and delivery.offset >= 0
            value.append(["send", key, [delivery.offset, sent] if delivery is not None and known else sent])
        first = outcomes[0]
        kind = first if all(outcome == first for outcome in outcomes) else "info"
        self.open -= 1
        self.shared.recorder.complete(sending.process, kind, "send", value)
        # as in Jepsen: after an unknown result another process number continues
        process = self.shared.recorder.new_process(self.owner) if kind == "info" else sending.process
        self._later(process)


@attrs.frozen
class ReadingHabits:
    """How a consuming application behaves. Rates are per million polls."""

    least_pause_ms: int = 20
    most_pause_ms: int = 300
    most_records: int = 100
    commits: str = "sync"
    """`sync`: wait for each commit. `async`: continue at once. `auto`: the client commits automatically. `none`: no commits."""
    commit_ppm: int = 400_000
    rewind_ppm: int = 10_000
    slow_ppm: int = 5_000
    slow_most_ms: int = 12_000
    generations: bool = True
    """Whether the group is a classic group all the time."""
    commit_first: bool = False
    """Whether the application commits records before it has polled them. This is a mistake that the checkers must find."""


class ReadingApplication(Application):
    """Reads partitions that it chose itself, sometimes from the beginning again."""

    client: Consumer

    def __init__(
        self, client: Consumer, shared: SharedState, stream: Stream, owner: str, habits: ReadingHabits
    ) -> None:
        super().__init__(client, shared, stream, owner)
        self.habits = habits
        self.process = shared.recorder.new_process(owner)
        self._read_some = False
        """Whether the last poll returned records."""

    def _begin(self) -> None:
        self.assign(self.shared.partitions() if self.stream.happens(500_000) else self._some())
        self._poll_later()

    def _some(self) -> list[TopicPartition]:
        partitions = self.shared.partitions()
        return self.stream.some(partitions, 600_000) or [self.stream.pick(partitions)]

    def assign(self, partitions: Sequence[TopicPartition]) -> None:
        """Read these partitions from their beginning."""
        now = self.client.now
        self.client.assign(now, [])
        self.client.assign(now, partitions)
        for partition in partitions:
            self.client.seek(now, partition, 0)
        keys = [key_of(*partition) for partition in partitions]
        self.shared.recorder.whole(self.process, "ok", "assign", keys, **{"seek-to-beginning?": True})

    def _poll_later(self) -> None:
        habits = self.habits
        pause_ms = self.stream.between(habits.least_pause_ms, habits.most_pause_ms)
        if self.shared.quiet:
            pause_ms = 20 if self._read_some else 250
            self.client.fetcher.max_partition_bytes = LARGE_FETCH
        elif self.stream.happens(habits.slow_ppm):
            pause_ms += self.stream.below(habits.slow_most_ms)
        self.client.after(pause_ms, self._poll)

    def _most(self) -> int:
        """The maximum number of records in a poll. It is larger after the workload has ended."""
        return 500 if self.shared.quiet else self.habits.most_records

    def _poll(self) -> None:
        if self.stream.happens(self.habits.rewind_ppm):
            self.assign(self._some())
        self._record(self.client.poll(self.client.now, self._most()))
        self._poll_later()

    def _record(self, records: list[Consumed]) -> None:
        self._read_some = bool(records)
        records = [record for record in records if value_of(record) != FILLER]
        if not records:
            return
        read: dict[str, list[list[int]]] = {}
        for record in records:
            read.setdefault(key_of(record.topic, record.partition), []).append([record.offset, value_of(record)])
        self.shared.recorder.whole(self.process, "ok", "poll", [["poll", read]])

    def _look(self) -> None:
        for event in self.client.take_events():
            if isinstance(event, Trouble):
                self._trouble(event)

    def _trouble(self, event: Trouble) -> None:
        key = key_of(*event.partition)
        self.shared.recorder.note("cluster", "trouble", {"process": self.process, "key": key, "text": event.text})
        self.shared.recorder.whole(
            self.process, "ok", "seek", [key]
        )  # the position was lost: the next poll may start anywhere


class FinalReader(ReadingApplication):
    """Reads all records again from the beginning, after the workload has ended.

    A leader that has just started may not know yet that its last records are committed. So the reader waits at the end, unless
    it is told the `ends`. A reader that comes after another one must find the `earlier` records, and no others among them.
    """

    def __init__(
        self,
        client: Consumer,
        shared: SharedState,
        stream: Stream,
        owner: str,
        ends: Mapping[TopicPartition, int] | None = None,
        earlier: Contents | None = None,
    ) -> None:
        super().__init__(client, shared, stream, owner, ReadingHabits(20, 60, 500, "none", 0, 0, 0))
        self.done = False
        self._ends = ends
        self._earlier = earlier
        self._read: Contents = {partition: {} for partition in shared.partitions()}
        self._copied: list[tuple[str, int]] = []
        self._ended_ms = -1

    def _begin(self) -> None:
        partitions = self.shared.partitions()
        now = self.client.now
        self.client.assign(now, partitions)
        for partition in partitions:
            self.client.seek(now, partition, 0)
        keys = [key_of(*partition) for partition in partitions]
        self.shared.recorder.whole(self.process, "ok", "assign", keys, **{"seek-to-beginning?": True})
        self._poll_later()

    def _look(self) -> None:
        super()._look()
        if self.done or not self._at_end():
            return
        self.done = True
        shared = self.shared
        shared.ends = {partition: position.next_offset for partition, position in self.client.positions.items()}
        shared.read = self._read
        ends = {key_of(*partition): end for partition, end in shared.ends.items()}
        shared.recorder.note("cluster", "final-read", {"process": self.process, "ends": ends})
        if self._copied and self._earlier is None:
            process = shared.recorder.new_process(self.owner)
            for copied in self._copied:  # a record is processed if its copy is visible
                shared.recorder.whole(process, "ok", "process", copied, group=COPIERS)

    def _at_end(self) -> bool:
        positions, now_ms = self.client.positions, self.client.now.monotonic_ms
        if self._ends is not None:
            return all(positions[partition].next_offset >= end for partition, end in self._ends.items())
        if not all(0 <= position.high_watermark <= position.next_offset for position in positions.values()):
            self._ended_ms = -1
        elif self._ended_ms < 0:
            self._ended_ms = now_ms
        return self._ended_ms >= 0 and now_ms - self._ended_ms >= SETTLED_MS

    def differences(self) -> list[str]:
        """The offsets at which this reader has found another record than the one before it."""
        found = []
        for partition, before in (self._earlier or {}).items():
            now = self._read[partition]
            offsets = sorted(offset for offset in {*before, *now} if offset <= max(before, default=-1))
            found += [
                f"{key_of(*partition)} has {now.get(offset)} at offset {offset}, but the last leader had {before.get(offset)}"
                for offset in offsets
                if now.get(offset) != before.get(offset)
            ]
        return found

    def _record(self, records: list[Consumed]) -> None:
        super()._record(records)
        for record in records:
            value = value_of(record)
            if value != FILLER:
                self._read[record.topic, record.partition][record.offset] = value
            if value in self.shared.copies:
                self._copied.append(self.shared.copies[value])


class MemberApplication(ReadingApplication):
    """A member of a group: polls, handles, commits, takes part in rebalances."""

    def __init__(
        self, client: Consumer, shared: SharedState, stream: Stream, owner: str, habits: ReadingHabits
    ) -> None:
        super().__init__(client, shared, stream, owner, habits)
        self.topics = list(shared.topics)
        self._commits: dict[int, int] = {}
        self._lookups: dict[int, tuple[int, Sequence[TopicPartition]]] = {}
        self._awaited = 0
        self._deferred: list[Assigned | Revoked | Trouble] = []

    @property
    def group(self) -> str:
        assert self.client.group_id is not None
        return self.client.group_id

    def _begin(self) -> None:
        self.client.subscribe(self.client.now, self.topics)
        self.shared.recorder.whole(self.process, "ok", "subscribe", self.topics, group=self.group)
        self._poll_later()

    def _poll(self) -> None:
        if self._awaited:
            return
        self._look()
        records = self.client.poll(self.client.now, self._most())
        self._look()
        self._record(records)
        self._commit(self._to_commit(records))

    def _to_commit(self, records: list[Consumed]) -> dict[TopicPartition, int] | None:
        """Choose the offsets to commit after this poll. None means the positions after the polled records."""
        if self.habits.commit_first:
            return {
                partition: at.fetch_offset for partition, at in self.client.positions.items() if at.fetch_offset > 0
            }
        if self.habits.commits not in {"sync", "async"}:
            return {}
        if records and self.stream.happens(self.habits.commit_ppm):
            return None
        return self._uncommitted() if self.shared.quiet and not self._commits else {}

    def _uncommitted(self) -> dict[TopicPartition, int]:
        """The positions that are not committed yet. They are committed at the end of the run."""
        return {
            partition: position.next_offset
            for partition, position in self.client.positions.items()
            if position.next_offset >= 0 and self.shared.committed.get((self.group, partition)) != position.next_offset
        }

    def _commit(self, offsets: dict[TopicPartition, int] | None) -> None:
        if offsets is None or offsets:
            ticket = self.client.commit(self.client.now, offsets)
            if self.habits.commits == "sync":
                self._awaited = ticket
                self._look()
                return
            self._look()
        self._poll_later()

    def _committing(self, event: Committing) -> None:
        """Record a commit in the history, also an automatic one."""
        if not event.offsets:
            return
        process = self.process if event.ticket == self._awaited else self.shared.recorder.new_process(self.owner)
        self._commits[event.ticket] = process
        value = {key_of(*partition): offset for partition, offset in event.offsets.items()}
        extra = self._group_of(event)
        self.shared.recorder.invoke(process, "commit", value, **extra)

    def _committed(self, event: Committed) -> None:
        if event.outcome == "ok":
            for partition, offset in event.offsets.items():
                self.shared.committed[self.group, partition] = offset
        process = self._commits.pop(event.ticket, None)
        if process is not None:
            value = {key_of(*partition): offset for partition, offset in event.offsets.items()}
            extra = self._group_of(event)
            self.shared.recorder.complete(process, event.outcome, "commit", value, **extra)
            if event.outcome == "ok" and event.unanswered:  # the first attempt is a commit with an unknown result
                process = self.shared.recorder.new_process(self.owner)
                self.shared.recorder.invoke(process, "commit", value, **extra)
                self.shared.recorder.complete(process, "info", "commit", value, **extra)
        if event.ticket == self._awaited:
            self._awaited = 0
            if event.outcome == "info":
                # as in Jepsen: after an unknown result another process number continues
                self.process = self.shared.recorder.new_process(self.owner)
                held = [key_of(*partition) for partition in self.client.positions]
                self.shared.recorder.whole(self.process, "ok", "assigned", held, group=self.group)
            self._hear_deferred()
            self._poll_later()

    def _hear_deferred(self) -> None:
        deferred, self._deferred = self._deferred, []
        for heard in deferred:
            self._heard(heard)

    def _group_of(self, event: Committing | Committed | Assigned) -> dict[str, Any]:
        """Return the group of an event. Only classic groups have generations that a checker can compare."""
        return {"group": self.group} | ({"generation": event.generation} if self.habits.generations else {})

    def _look(self) -> None:
        for event in self.client.take_events():
            if isinstance(event, Committing):
                self._committing(event)
            elif isinstance(event, Committed):
                self._committed(event)
            elif isinstance(event, Looking):
                self._looking(event)
            elif isinstance(event, Found):
                self._found(event)
            elif self._awaited:
                self._deferred.append(event)  # the application handles it when its commit has ended
            else:
                self._heard(event)

    def _heard(self, event: Assigned | Revoked | Trouble) -> None:
        if isinstance(event, Trouble):
            self._trouble(event)
        else:
            self._rebalanced(event)

    def _looking(self, event: Looking) -> None:
        """Record that a member requests the committed offsets of its group."""
        process = self.shared.recorder.new_process(self.owner)
        self._lookups[event.ticket] = process, event.partitions
        self.shared.recorder.invoke(process, "committed", None, group=self.group)

    def _found(self, event: Found) -> None:
        process, asked = self._lookups.pop(event.ticket)
        if event.offsets is None:
            self.shared.recorder.complete(process, "fail", "committed", None, group=self.group)
        else:
            for partition, offset in event.offsets.items():  # a commit without an answer may have been executed
                self.shared.committed[self.group, partition] = offset
            value = {key_of(*partition): event.offsets.get(partition) for partition in asked}
            self.shared.recorder.complete(process, "ok", "committed", value, group=self.group)

    def _rebalanced(self, event: Assigned | Revoked) -> None:
        membership = self.client.membership
        assert membership is not None
        held = [key_of(*partition) for partition in event.held]
        # a static member that comes back is the same member under a new id
        member = membership.joined_as or membership.member_id
        extra: dict[str, Any] = {"group": self.group, "member": member}
        if isinstance(event, Assigned):
            extra |= self._group_of(event)
        elif event.lost:
            extra["lost"] = True
        self.shared.recorder.whole(self.process, "ok", "assigned", held, **extra)


class AdminApplication(Application):
    """Creates, changes and deletes other topics, and changes the configs of the workload's topics."""

    client: Admin

    def _begin(self) -> None:
        self._every(lambda: self.stream.between(300, 4000), self._do)

    def _do(self) -> None:
        if self.shared.quiet:
            return
        now, stream = self.client.now, self.stream
        choice = stream.below(6)
        name = f"scratch-{stream.below(3)}"
        if choice <= 1:
            self.client.create_topic(now, name, stream.between(1, 3))
        elif choice == 2:
            self.client.delete_topic(now, name)
        elif choice == 3:
            self.client.create_partitions(now, name, stream.between(2, 5))
        elif choice == 4:
            self.client.delete_records(now, (name, 0), -1)
        else:
            topic = stream.pick(list(self.shared.topics))
            setting = stream.pick(
                [("segment.bytes", "1048576"), ("segment.ms", "600000"), ("index.interval.bytes", "64")]
            )
            self.client.alter_config(now, topic, dict([setting]))

    def _look(self) -> None:
        for result in self.client.take():
            value = {"call": result.call, "outcome": result.outcome, "error": result.error}
            self.shared.recorder.note("cluster", "admin", value)
