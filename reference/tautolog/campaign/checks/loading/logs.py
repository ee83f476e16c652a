"""Each log has the state that a recovery would find in its files.

* A recovery from a copy of the folder, with its checkpoint, indexes, snapshots and epochs, gives the live log.
* A recovery from the batches alone gives the same. This finds state that was wrong before it was written to these files.
* Replicas that have the same committed batches have the same producers and leader epochs.
"""

# ruff: noqa: SLF001  # these checks compare private state

from __future__ import annotations

from collections.abc import Collection, Iterator
from functools import partial
from typing import Any, Final

import attrs

from tautolog.campaign.checks import Check, Running
from tautolog.campaign.checks.loading.comparison import Comparison, Rules
from tautolog.campaign.checks.loading.producer_states import normal_states
from tautolog.campaign.checks.loading.sampling import Candidate, Sampler
from tautolog.campaign.checks.loading.twin import loading
from tautolog.core.broker import Broker
from tautolog.core.log import checkpoint
from tautolog.core.log.config import LogConfig
from tautolog.core.log.index import OffsetIndex, TimeIndex
from tautolog.core.log.log import Log
from tautolog.core.log.segment import LOG, Segment
from tautolog.core.log.work import BATCH_COST
from tautolog.core.metadata.image import Topic
from tautolog.core.partition.maintenance import RETENTION
from tautolog.core.partition.partition import Partition
from tautolog.core.ports import Instant
from tautolog.core.steps import Steps
from tautolog.sim.disk import SimDisk
from tautolog.sim.guarantees import Guarantee
from tautolog.sim.steps import BrokenInvariant

_COST_PER_LOOK: Final = 250
_INDEXES: Final = "index", "times", "_last_indexed"


def _unread(live: Segment, _: Segment) -> Collection[str]:
    """A segment reads its indexes and its first batch when they are needed."""
    excused: list[str] = []
    if live._first_timestamp is None or not live.size:
        excused.append("_first_timestamp")
    if not live._loaded:
        excused += (*_INDEXES, "_max_timestamp", "_max_offset")
    return excused


def _half_cleaned(live: Log, _: Log) -> Collection[str]:
    """A recovery completes or undoes the round of the cleaner."""
    swaps = any(not segment.log_path.endswith(LOG) for segment in live.segments)
    return ("_segments", "_bases", "size_bytes") if swaps or live._rounds._round is not None else ()


def _epochs(log: Log) -> object:
    """A leader notes its epoch before its first batch. If it never appends one, a recovery does not find the epoch."""
    return [(epoch, start) for epoch, start in log.epochs.entries if start < log.end_offset > log.start_offset]


_RULES: Final = Rules(
    volatile={
        Log: (
            *(
                "_storage",
                "_work",
                "_reader",
                "_rounds",
                "_dropped",
                "_planned",
                "uncleanable",
            ),  # helpers, work under way
            *(
                "unscanned",
                "_written",
                "_snapshots",
            ),  # where the next recovery begins; the result shows whether they are right
            "high_watermark",  # is stored from time to time, and the leader or the followers raise it again
            "producers",  # see `producer_states`
            "_active",  # the last of the segments
            "_cleaned_to",  # if the disk refuses the checkpoint, the cleaner repeats its round
        ),
        Segment: (
            *("_storage", "interval", "created_ms", "modified_ms"),  # from the broker that opens it
            *("_loaded", "_indexed", "_times_checked", "_has_files"),  # what was read or written until now
        ),
        OffsetIndex: ("written",),
        TimeIndex: ("written",),
    },
    excused={Segment: _unread, Log: _half_cleaned},
    normal={Log: {"epochs": _epochs}, TimeIndex: {"_raw": lambda index: index.entries}},
)
_WITHOUT_INDEXES: Final = attrs.evolve(
    _RULES, volatile={**_RULES.volatile, Segment: (*_RULES.volatile[Segment], *_INDEXES)}
)
"""After a change of `index.interval.bytes`, a recovery gives other batches an entry. Lookups must still agree."""


class LogsLoad(Check):
    """Compares each log with a recovery from its files."""

    def __init__(self) -> None:
        self._sampler = Sampler(_COST_PER_LOOK)
        self._comparison = Comparison(_RULES)
        self._expired: dict[str, set[int]] = {}
        """For each folder, the producers that were idle for so long that a replica may have forgotten them."""
        self._without_indexes = Comparison(_WITHOUT_INDEXES)
        self._intervals: dict[bytes, set[int]] = {}
        """For each topic id, the values that `index.interval.bytes` has had."""
        self._checks = 0

    def watch(self, broker: Broker, disk: SimDisk) -> None:  # noqa: ARG002  # the signature of a check
        """Note the configs of the logs, and which producers may expire when retention runs."""
        maintenance = broker.replicas._maintenance
        guarded, log_config = maintenance._guarded, broker.replicas.log_config

        def configured(topic: Topic) -> LogConfig:
            config = log_config(topic)
            self._intervals.setdefault(topic.topic_id, set()).add(config.index_interval_bytes)
            return config

        def noting(task: str, partition: Partition, *others: Any) -> Steps[bool]:
            if task == RETENTION:
                self._note_idle(partition.log, broker.now)
            return guarded(task, partition, *others)

        vars(maintenance).update(_guarded=noting)
        vars(broker.replicas).update(log_config=configured)

    def _note_idle(self, log: Log, now: Instant) -> None:
        oldest_ms = now.wall_ms - log.config.producer_id_expiration_ms
        for producer_id, known in log.producers.producers.items():
            if known.last_timestamp <= oldest_ms and known.current_txn_first_offset < 0:
                self._expired.setdefault(log.folder, set()).add(producer_id)

    def look(self, running: Running) -> None:
        """See `Check.look`."""
        self._sampler.look(self._candidates(running))

    def finish(self, running: Running) -> None:
        """Compare the replicas with each other, and recover one replica of each partition."""
        first: dict[str, Log] = {}
        for broker, disk, partition in _settled(running):
            log = partition.log
            self._check_replicas(broker, partition, running)
            if partition.leads and first.setdefault(log.folder, log) is log:
                self._check_lookups(broker, disk, log, self._check_recovery(broker, disk, partition, alone=False))

    def _candidates(self, running: Running) -> Iterator[Candidate]:
        for broker, disk, partition in _settled(running):
            log = partition.log
            shape = log, log.producers, log._reader.version, log.start_offset
            check = partial(self._check, broker, disk, partition, running)
            yield Candidate((broker.node_id, log.folder), (log.end_offset, log._written), shape, check)

    def _check(self, broker: Broker, disk: SimDisk, partition: Partition, running: Running) -> int:
        log = partition.log
        self._checks += 1
        self._check_replicas(broker, partition, running)
        # The cleaner leaves gaps between the segments, which only a checkpoint tells from lost data.
        alone = self._checks % 4 == 0 and log.recovery_point > 0 and not _cleaned(log)
        loaded = self._check_recovery(broker, disk, partition, alone=alone)
        return 500 + 150 * len(log.segments) + 20 * loaded.unscanned // BATCH_COST

    def _check_recovery(self, broker: Broker, disk: SimDisk, partition: Partition, *, alone: bool) -> Log:
        live = partition.log
        copy = disk.copy(live.folder)
        if alone:
            _keep_only_batches(copy, live)
        other = "after a recovery from the batches alone" if alone else "after a recovery"
        complaints: list[str] = []
        loaded = Log(copy, live.folder, live.config, lambda _, text: complaints.append(text), lambda _: None)
        with loading(broker.node_id, _name(live)):
            loaded.open(broker.now)
            for segment in loaded.segments:
                segment.load()
                _ = segment.first_timestamp
        comparison = self._comparison if len(self._intervals[partition.topic_id]) == 1 else self._without_indexes
        found = comparison.difference(live, loaded)
        found = found or self._comparison.difference(*normal_states(live, loaded, self._expired.get(live.folder, ())))
        if found:
            raise BrokenInvariant(
                broker.node_id, "; ".join([found.text(_name(live), other), *complaints[:1]]), Guarantee.RESTORED
            )
        return loaded

    def _check_replicas(self, broker: Broker, partition: Partition, running: Running) -> None:
        log = partition.log
        for other, _ in running:
            replica = other.replicas.get(partition.topic, partition.index)
            if replica is None or other is broker or replica.topic_id != partition.topic_id or replica.cutting:
                continue
            if _position(log) == _position(replica.log) and not _cleaned(log) and not _cleaned(replica.log):
                one, two = normal_states(log, replica.log, self._expired.get(log.folder, ()))
                one["epochs"], two["epochs"] = _epochs(log), _epochs(replica.log)
                if found := self._comparison.difference(one, two):
                    raise BrokenInvariant(
                        broker.node_id, found.text(_name(log), f"on broker {other.node_id}"), Guarantee.RESTORED
                    )

    def _check_lookups(self, broker: Broker, disk: SimDisk, live: Log, loaded: Log) -> None:
        """A lookup fills caches of the live log, so this runs only at the end."""
        with disk.without_faults():
            times = [
                timestamp
                for segment in loaded.segments[-3:]
                for timestamp in (segment.first_timestamp, segment.largest[0])
            ]
            answers = [
                {
                    "max_timestamp": log.max_timestamp(),
                    "lookup_timestamp": {time: log.lookup_timestamp(time) for time in times},
                }
                for log in (live, loaded)
            ]
        if found := self._comparison.difference(*answers):
            raise BrokenInvariant(broker.node_id, found.text(_name(live), "after a recovery"), Guarantee.RESTORED)


def _settled(running: Running) -> Iterator[tuple[Broker, SimDisk, Partition]]:
    """The partitions that have had records, and whose truncation is not half done."""
    for broker, disk in running:
        for partition in () if getattr(disk, "damaged", False) else broker.replicas.partitions.values():
            if partition.log.end_offset and not partition.cutting:
                yield broker, disk, partition


def _name(log: Log) -> str:
    return f"the log of {log.folder.partition('@')[0]}"


def _position(log: Log) -> tuple[int, int, int]:
    """Logs whose last batches have the same offset and epoch have the same batches."""
    return log.start_offset, log.end_offset, log.epochs.epoch_at(log.end_offset - 1)


def _cleaned(log: Log) -> bool:
    """Whether batches may be missing. A follower gets the gaps of its leader without a round of its own cleaner."""
    return log.config.compacts or log._cleaned_to > log.start_offset


def _keep_only_batches(copy: SimDisk, live: Log) -> None:
    """Remove all files that a recovery can build again. Only the checkpoint knows the start offset."""
    for name in copy.list(live.folder):
        if not name.endswith(LOG):
            copy.remove(f"{live.folder}/{name}")
    first = live.segments[0].base_offset if live.segments else live.start_offset
    point = checkpoint.Checkpoint(live.start_offset).scanning_from(first, snapshot=-1)
    copy.replace(f"{live.folder}/{checkpoint.FILE}", point.encode())
