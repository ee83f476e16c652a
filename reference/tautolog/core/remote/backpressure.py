"""Keeps the records that wait for their upload from filling the disk, which all topics share.

The *backlog* of a topic is its complete segments that wait behind the next one of their partition.

* Above `remote.upload.backlog.bytes`, its producers are throttled to a little less than the rate of its uploads, as by a quota.
* While the store is down there is no rate, and producers go on. The disk is the buffer for an outage.
* The disk is *short* if the records that are not uploaded have taken most of its room. Then the broker deletes its copies of uploaded
  records and throttles at any backlog. It refuses the records of a topic whose uploads stand still, with an error that clients retry.
* A follower may have less room than its leader. With a quarter of that room left, it stops copying tiered partitions, and leaves their ISR.

Short means that less than an eighth of the disk is free, and less than a quarter of the size of the records that are not uploaded.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable, Iterator
from typing import Final, NamedTuple

from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.remote.outages import Outages
from tautolog.core.runtime.problems import OwnProblem
from tautolog.core.runtime.runtime import Runtime
from tautolog.protocol.topic_partition import TopicPartition

LIMIT: Final = "remote.upload.backlog.bytes"
SHARE: Final = 0.9
"""Throttled producers may write this share of the rate of the uploads. The rest of that rate makes the backlog smaller."""
WINDOW_MS: Final = 10_000
"""The rate is that of this time, or of the last `_FEWEST_SAMPLES` seconds in which a put has ended."""
LONGEST_WAIT_MS: Final = 10_000
"""A client's other requests wait, too, and must not time out."""
STILL_MS: Final = 3000
LATE_MS: Final = 5 * 60_000
"""A segment that waits for this long without any progress is a problem, however small it is."""
REPORTED_MS: Final = 30_000
"""How long health still reports a backlog that has fallen below its limit, unless the backlog is gone. Throttling keeps
a backlog near the limit, now above it and now below it."""
_FEWEST_SAMPLES: Final = 8
_FIRST_BYTES: Final = 8 << 20
"""Before the first put has ended, the uploads are slower than one part in this time."""
_SHORT_OF_DISK: Final = 8
_SHORT_OF_LOCAL: Final = 4
"""The disk is short if its free bytes are below both parts: of its size, and of the records that are not uploaded."""
_FOLLOWER_ROOM: Final = 1 / 4
"""Less than a leader keeps, so that with equal disks the producers are refused first, and the ISR stays whole."""
_NAMED_TOPICS: Final = 3
REFUSAL: Final = "The records of this topic cannot be uploaded to the remote storage, and the disk is almost full."


class Unsent(NamedTuple):
    """The bytes of one replica that are not in the store. Only a leader has more than `local`."""

    local: int = 0
    due: int = 0
    """The complete segments whose upload no config delays."""
    backlog: int = 0
    """The due segments that wait behind the first due segment. Segments that wait for a transaction do not count,
    because its producer must be able to end the transaction."""


class _DueTopic:
    """A topic with segments that are due."""

    def __init__(self, now_ms: int) -> None:
        self.partitions: dict[int, None] = {}
        self.due = self.backlog = 0
        self.moved_ms = now_ms
        self.used_until_ms = 0.0
        self.reported_until_ms = 0
        self._since_ms = now_ms
        self._was_down = False
        self._samples: deque[list[int]] = deque()  # each for about a second: first time, last time, and bytes

    def uploaded(self, size: int, now_ms: int) -> None:
        samples = self._samples
        if self._was_down:
            self._was_down, self._since_ms = False, now_ms
        if not samples or now_ms - samples[-1][0] >= 1000:
            if len(samples) >= _FEWEST_SAMPLES and now_ms - self._since_ms > WINDOW_MS:
                self._since_ms = samples.popleft()[1]
            samples.append([now_ms, now_ms, 0])
        samples[-1][1:] = now_ms, samples[-1][2] + size
        self.moved_ms = now_ms

    def restart_rate(self, now_ms: int) -> None:
        self._samples.clear()
        self._was_down, self._since_ms = True, now_ms

    def bytes_per_ms(self, now_ms: int) -> float:
        return (sum(size for *_, size in self._samples) or _FIRST_BYTES) / max(now_ms - self._since_ms, 1)


class Backpressure:
    """The backlogs of one broker. `changed` is called when `disk_is_short` has changed."""

    def __init__(self, runtime: Runtime, config: BrokerConfig, outages: Outages, changed: Callable[[], None]) -> None:
        self.space: Callable[[], tuple[int, int]] = lambda: (0, 0)
        """Returns the last measurement of the size and the free bytes of the disk. The size is 0 if they are unknown."""
        self.disk_is_short = False
        self._runtime = runtime
        self._config = config
        self._outages = outages
        self._changed = changed
        self._unsent: dict[TopicPartition, Unsent] = {}
        self._topics: dict[str, _DueTopic] = {}
        self._local = 0
        self._not_copied: dict[TopicPartition, None] = {}
        self._measured = self.space()
        self._appended = 0  # since that measurement
        runtime.problems.watch(self._problems)

    def note(self, key: TopicPartition, unsent: Unsent | None) -> None:
        """A look at a partition has this result. None means that it is no longer a tiered partition of this broker."""
        before, now = self._unsent.pop(key, Unsent()), unsent or Unsent()
        if unsent is not None:
            self._unsent[key] = unsent
        else:
            self._not_copied.pop(key, None)
        self._local += now.local - before.local
        if before.due or now.due:
            name, index = key
            topic = self._topics.get(name) or self._topics.setdefault(name, _DueTopic(self._runtime.now.monotonic_ms))
            topic.due += now.due - before.due
            topic.backlog += now.backlog - before.backlog
            if now.due:
                topic.partitions[index] = None
            else:
                del topic.partitions[index]
            if not topic.partitions:
                del self._topics[name]
        self._watch_disk()

    def uploaded(self, name: str, size: int) -> None:
        """The store has taken records of a topic."""
        if (topic := self._topics.get(name)) is not None:
            topic.uploaded(size, self._runtime.now.monotonic_ms)

    def failed(self, name: str) -> None:
        """A put has failed. The time of an outage must not count for the rate after it."""
        if (topic := self._topics.get(name)) is not None and self._outages.stops_uploads_of(name):
            topic.restart_rate(self._runtime.now.monotonic_ms)

    def refuses(self, name: str) -> bool:
        """Whether a tiered topic takes no records now."""
        topic = self._topics.get(name)
        if topic is None:
            return False
        room = self._room()
        stands_still = self._runtime.now.monotonic_ms - topic.moved_ms >= STILL_MS
        return room < (1 if stands_still else 1 / 2)

    def count(self, key: TopicPartition, size: int) -> int:
        """Count the bytes that a producer has appended to a tiered partition. Return how many milliseconds it has to wait."""
        self.appended(key, size)
        topic, now_ms = self._topics.get(key[0]), self._runtime.now.monotonic_ms
        if topic is None or not self._throttles(key[0], topic):
            return 0
        topic.reported_until_ms = now_ms + REPORTED_MS
        used_ms = size / (SHARE * topic.bytes_per_ms(now_ms))
        topic.used_until_ms = min(max(topic.used_until_ms, now_ms - 1000) + used_ms, now_ms + LONGEST_WAIT_MS)
        return max(math.ceil(topic.used_until_ms) - now_ms, 0)

    def may_copy(self, key: TopicPartition) -> bool:
        """Whether a follower has room for more records of a tiered partition."""
        if self._room() < _FOLLOWER_ROOM:
            self._not_copied[key] = None
            return False
        self._not_copied.pop(key, None)
        return True

    def appended(self, key: TopicPartition, size: int) -> None:
        """Count the bytes that any replica has appended to a tiered partition."""
        self._appended += size
        if (known := self._unsent.get(key)) is not None:
            self._unsent[key] = Unsent(known.local + size, known.due, known.backlog)
            self._local += size
        self._watch_disk()

    def _throttles(self, name: str, topic: _DueTopic) -> bool:
        limit = 0 if self.disk_is_short else self._config.get_int(LIMIT)
        return topic.backlog > limit and not self._outages.stops_uploads_of(name)

    def _room(self) -> float:
        """The free bytes, as a multiple of those below which the disk is short."""
        size, free = measured = self.space()
        needed = min(size // _SHORT_OF_DISK, self._local // _SHORT_OF_LOCAL)
        return (free - (self._appended if measured is self._measured else 0)) / needed if needed else math.inf

    def _watch_disk(self) -> None:
        if (measured := self.space()) is not self._measured:
            self._measured, self._appended = measured, 0
        if (self._room() < 1) != self.disk_is_short:
            self.disk_is_short = not self.disk_is_short
            self._changed()

    def _problems(self) -> Iterator[OwnProblem]:
        now_ms, limit = self._runtime.now.monotonic_ms, self._config.get_int(LIMIT)
        refused = {name: topic for name, topic in self._topics.items() if self.refuses(name)}
        behind = {
            name: topic
            for name, topic in self._topics.items()
            if name not in refused
            and (topic.backlog > limit or now_ms < topic.reported_until_ms or now_ms - topic.moved_ms >= LATE_MS)
        }
        advice = "repair the object store or the connection to it, or end the open transactions of the topic"
        if refused:
            text = f"is low on disk space, and rejects writes to {_names(refused)} until {_size(refused)} are uploaded"
            yield OwnProblem("remote-backlog-full", text, f"{advice}; or enlarge the disk", _partitions(refused))
        if self._not_copied and self._room() < _FOLLOWER_ROOM:
            text = "is low on disk space, and has stopped replicating tiered partitions until their leaders have uploaded more"
            yield OwnProblem("remote-backlog-full", text, f"{advice}; or enlarge the disk", list(self._not_copied))
        if behind:
            text = f"has {_size(behind)} of {_names(behind)} waiting to be uploaded"
            if any(now_ms < topic.reported_until_ms for topic in behind.values()):
                text += ", and is throttling producers"
            yield OwnProblem("remote-backlog", text, f"reduce the write rate, or {advice}", _partitions(behind))


def _names(topics: dict[str, _DueTopic]) -> str:
    return ", ".join(list(topics)[:_NAMED_TOPICS]) + (" and others" if len(topics) > _NAMED_TOPICS else "")


def _size(topics: dict[str, _DueTopic]) -> str:
    return f"{sum(topic.due for topic in topics.values()) / 1e6:.1f} MB"


def _partitions(topics: dict[str, _DueTopic]) -> list[TopicPartition]:
    return [(name, index) for name, topic in topics.items() for index in topic.partitions]
