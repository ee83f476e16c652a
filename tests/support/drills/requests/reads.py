"""The drill of the reads: many consumers ask for nearly the same records at the same time, from the page cache or from the disk.

* Each gets the answer that it would get alone, with records if there are any. A search by time finds the first such record.
* A fetch that waits is answered as soon as it has enough, and not before. A fetch session tells each change.
* The event loop does not wait for the disk, and a file that does not answer delays only its own readers.
* A follower, the cleaner and a coordinator that loads get the same records from the disk as from the page cache.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final, NamedTuple

from support.drills.expecting import expect, fail
from support.drills.requests.known import KnownCluster, KnownLog, Transaction
from tautolog.core.runtime.limits import NodeLimits
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from tautolog.protocol.messages.find_coordinator import FindCoordinatorRequest
from tautolog.protocol.messages.offset_fetch import OffsetFetchRequest, OffsetFetchRequestTopic
from tautolog.protocol.records.batch import batches
from tautolog.sim import requests
from tautolog.sim.choices import Stream
from tautolog.sim.guarantees import Guarantee

_KINDS: Final = ("warm", "follower", "cleaner", "restart", "stuck file", "large cleaner")
_PROMPT_MS: Final = 900
"""Enough for several slow reads of the disk, and less than each timer that could hide a lost wake-up."""
_ALL: Final = 1 << 20
_LARGEST_TIME: Final = -3


class _Fetch(NamedTuple):
    positions: Sequence[tuple[KnownLog, int]]
    committed: bool = False
    limit: int = _ALL
    total: int = _ALL
    epochs_ahead: int | None = None
    """The leader epoch that it names, if any, minus the right one."""


class ReadDrill(KnownCluster):
    """One drill."""

    def __init__(self, stream: Stream) -> None:
        self._kind = stream.pick(_KINDS)
        super().__init__(stream, {"log.cleaner.backoff.ms": 300}, 1 + (self._kind == "follower"))
        self.limits = NodeLimits(
            least_read_ahead_bytes=stream.pick([50, 50, 1 << 18]),
            unbounded_read_bytes=stream.pick([100, 1 << 16]),
            short_request_cost=stream.pick([20, 15_000]),
            journal_read_bytes=150,
        )
        self._logs: list[KnownLog] = []
        self._transactions: list[Transaction] = []
        self._session = 0, 0
        self._told: dict[KnownLog, tuple[int, int, int]] = {}

    def drill(self) -> None:
        """Raises `CheckFailed`, or the error that stops a broker."""
        stream = self.stream
        self.start()
        configs = {
            "internal.segment.bytes": stream.pick([1200, _ALL]),
            "index.interval.bytes": stream.pick([100, 4096]),
        }
        if "cleaner" in self._kind:
            self._clean()
            return
        self._logs = self.known("left", 2, configs) + self.known("right", 1, configs)
        self._transactions = [self.begin(name) for name in ("one", "other")]
        if self._kind != "warm":
            self.cool(stream.pick([30, 70, 100]))
        self._rounds(7 if self._kind == "warm" else 4)
        if self._kind == "follower":
            self._move()
        elif self._kind == "restart":
            self._restart()
        elif self._kind == "stuck file":
            self._stick()
        self._rounds(2)

    def _rounds(self, count: int) -> None:
        for _ in range(count):
            ends = [(log, log.end(committed=True)) for log in self._logs]
            self._change()
            self.processes[1].forget_reads()
            self._follow()
            self._neighbours(self.stream.pick([ends, ends, [(log, self._any_offset(log)) for log in self._logs]]))
            self._search(self.stream.pick(self._logs))
            if self.stream.below(3) == 0:
                self._wait_for_records()
        self._catch_up(self.stream.pick(self._logs))
        self._never_waited()

    def _waits(self) -> list[str]:
        """The files of the topics for which the event loop has waited since the last call."""
        cache = self.processes[1].disk.system.page_cache
        if cache is None:
            return []
        paths, cache.waits = cache.waits, {}
        return [path for path in paths if path.startswith(("left", "right"))]

    def _never_waited(self) -> None:
        expect("the list of the files for which the event loop has waited", self._waits(), [], Guarantee.LIMITS)

    def _change(self) -> None:
        stream = self.stream
        logs = self._logs if stream.below(4) else [stream.pick(self._logs)]
        for _ in range(writes := stream.pick([0, 1, 1, 2, 2, 2])):
            number = stream.below(2)
            transaction = self._transactions[number]
            if transaction.sequences and stream.below(3):
                self._transactions[number] = self.finish(transaction, commit=stream.below(2) == 0)
            else:
                self.append(logs, stream.pick([None, transaction]))
        log = stream.pick(logs)
        if not writes:
            log.start = stream.between(log.start, (log.start + log.end(committed=True) + 1) // 2)
            self._never_waited()
            self.ask_leader(log.topic, log.index, requests.delete_records(log.topic, log.start, log.index), 2)
            # The request may time out: a follower that joins just after it learns the start only at the end of its fetch.
            replicas = self.replicas(log.topic, log.index)
            self.wait(lambda: [f"{log} keeps deleted records" for one in replicas if one.log_start_offset < log.start])
            self.run(20)
            self._waits()  # a deletion of records waits for the disk, as a recovery does

    def _any_offset(self, log: KnownLog) -> int:
        return self.stream.between(max(log.start - 1, 0), log.end() + 1)

    # fetches

    def _leader(self) -> int:
        return self.leader("left", 0)

    def _request(self, fetch: _Fetch, **fields: Any) -> FetchRequest:
        topics = []
        for log, offset in fetch.positions:
            epoch = self.image.topics[log.topic].partitions[log.index].leader_epoch
            named = -1 if fetch.epochs_ahead is None else epoch + fetch.epochs_ahead
            topics.append(
                FetchTopic(log.topic, partitions=[FetchPartition(log.index, named, offset, -1, -1, fetch.limit)])
            )
        return FetchRequest(topics=topics, max_bytes=fetch.total, isolation_level=int(fetch.committed), **fields)

    def _send(self, fetch: _Fetch, **fields: Any) -> list[Any]:
        """Return the list that gets the answer."""
        answers: list[Any] = []
        self.send(self._leader(), self._request(fetch, **fields), 12, answers.append, peer=self.new_client())
        return answers

    def _check_answer(self, fetch: _Fetch, answers: list[Any]) -> dict[KnownLog, Any]:
        """Wait for the answer, and return its parts."""
        if not self.run(_PROMPT_MS, lambda: answers):
            fail(f"a fetch has no answer after {_PROMPT_MS} ms, although it need not wait", Guarantee.PROGRESS)
        by_name = {
            (topic.topic, part.partition_index): part for topic in answers[0].responses for part in topic.partitions
        }
        parts, sizes = {log: by_name[log.topic, log.index] for log, _ in fetch.positions}, list[int]()
        for log, offset in fetch.positions:
            part = parts[log]
            if fetch.epochs_ahead:
                expect("the error for a later epoch", part.error_code, ErrorCode.UNKNOWN_LEADER_EPOCH, Guarantee.READS)
                continue
            limit = min(fetch.limit, max(fetch.total - sum(sizes), 0))
            wanted = FetchPartition(fetch_offset=offset, partition_max_bytes=limit)
            log.check_part(wanted, part, committed=fetch.committed, is_first=not any(sizes))
            sizes.append(len(part.records or b""))
        has_records = any(offset < log.end(committed=fetch.committed) for log, offset in fetch.positions)
        if has_records and not any(sizes) and not any(part.error_code for part in parts.values()):
            fail(
                "a fetch gets no records although there are some, so its client takes that for the end", Guarantee.READS
            )
        return parts

    def _neighbours(self, positions: list[tuple[KnownLog, int]]) -> None:
        """Consumers that differ in one thing each."""
        stream = self.stream
        usual = _Fetch(positions, committed=stream.below(2) == 0)
        fetches = [
            usual,
            usual._replace(committed=not usual.committed),
            usual._replace(limit=stream.pick([1, 100, 250])),
            usual._replace(total=stream.pick([1, 200, 500])),
            usual._replace(positions=positions[::-1], epochs_ahead=stream.below(2)),
            usual._replace(positions=[(log, offset + 1) for log, offset in positions[1:]]),
        ]
        first = stream.below(2)
        sent = [(fetch, self._send(fetch)) for fetch in fetches[first:]]
        for fetch, answers in sent:
            self._check_answer(fetch, answers)
        self._change()  # the answers of a moment ago must not come again
        self._check_answer(usual, self._send(usual))

    def _catch_up(self, log: KnownLog) -> None:
        """Read from the start with one limit, as the broker expects when it reads ahead."""
        fetch, offset = _Fetch([], committed=self.stream.below(2) == 0, limit=self.stream.pick([200, 450])), log.start
        while offset < log.end(committed=fetch.committed):
            fetch = fetch._replace(positions=[(log, offset)])
            offset = max(one.next_offset for one in batches(self._check_answer(fetch, self._send(fetch))[log].records))
            if self.stream.below(6) == 0:
                fetch = fetch._replace(committed=not fetch.committed, limit=self.stream.pick([200, 450]))

    def _wait_for_records(self) -> None:
        """Consumers wait at the end. One wants more than comes, and one waits for the end of a transaction."""
        log = self.stream.pick(self._logs)
        eager = _Fetch([(one, one.end()) for one in self._logs])
        modest, greedy = (self._send(eager, max_wait_ms=1500, min_bytes=least) for least in (1, _ALL))
        self.run(5)
        self.append([log])
        self._check_answer(eager, modest)
        if greedy:
            fail("a fetch is answered before it has its min_bytes, and before its time", Guarantee.LIMITS)
        self.run(1500)
        self._check_answer(eager, greedy)
        careful = _Fetch([(log, stable := log.end(committed=True))], committed=True)
        for number, transaction in enumerate(self._transactions):
            if any(batch.first == stable and batch.transaction is transaction for batch in log.batches):
                answers = self._send(careful, max_wait_ms=5000, min_bytes=1)
                self._transactions[number] = self.finish(transaction, commit=True)
                self._check_answer(careful, answers)

    def _follow(self) -> None:
        """A consumer with a session names its positions only when they change, and must still learn each border."""
        number, epoch = self._session
        moved = [(log, log.end()) for log in self._logs if log not in self._told or self._told[log][2] != log.end()]
        body = self._request(_Fetch(moved, committed=True), session_id=number, session_epoch=epoch)
        answer = self.ask(self._leader(), body, 12)
        expect("the error of a fetch session", answer.error_code, 0, Guarantee.NO_FATAL_ERRORS)
        self._session = answer.session_id, epoch + 1
        by_name = {(log.topic, log.index): log for log in self._logs}
        for topic in answer.responses:
            for part in topic.partitions:
                borders = part.log_start_offset, part.last_stable_offset, part.high_watermark
                self._told[by_name[topic.topic, part.partition_index]] = borders
        for log in self._logs:
            borders = log.start, log.end(committed=True), log.end()
            expect(f"what a fetch session knows of {log}", self._told.get(log), borders, Guarantee.READS)

    def _search(self, log: KnownLog) -> None:
        stream, records = self.stream, log.records()
        if not records:
            return
        largest = max(one.timestamp for one in records)
        committed, searches = stream.below(2), list[tuple[int, list[Any]]]()
        times = [stream.pick(records).timestamp + stream.below(2) for _ in range(2)]
        markers = [batch.first for batch in log.batches if not batch.records]  # only the broker knows their times
        times += [] if log.start or markers else [_LARGEST_TIME]
        for time in times:
            body = requests.list_offsets(log.topic, time, log.index, isolation_level=committed)
            searches.append((time, answers := list[Any]()))
            self.send(self._leader(), body, 7, answers.append)
        self.wait(lambda: ["a search by time has no answer" for _, answers in searches if not answers], _PROMPT_MS)
        for time, answers in searches:
            part = answers[0].topics[0].partitions[0]
            first = next((one.offset for one in records if one.timestamp >= (time if time > 0 else largest)), log.end())
            if part.offset in markers and part.timestamp >= time:
                first = min(first, part.offset)
            right = 0, first if first < log.end(committed=bool(committed)) else -1
            expect(f"the offset of the time {time} in {log}", (part.error_code, part.offset), right, Guarantee.READS)

    # the others that read

    def _move(self) -> None:
        """No new record wakes the follower meanwhile, also not after a read that has failed."""
        self.cool(100)
        self.processes[1].forget_reads()
        self.processes[1].disk.fail("read", "right-*.log", times=2)
        for log in self._logs:
            self.admin(requests.reassign(log.topic, log.index, [1, 2]))
        self.wait(self.unsettled, 9000)
        self.processes[1].disk.heal()
        for log in self._logs:
            self.elect(log.topic, log.index, 2)
        self.wait(self.unsettled)
        self._session, self._told = (0, 0), {}

    def _restart(self) -> None:
        """The rounds after it need the state of the open transactions."""
        self.coordinated(FindCoordinatorRequest("group", 0), 3)
        self.run(50)
        offsets = {}
        for offset in range(8):
            index = self.stream.below(2)
            if (
                not self.ask(1, requests.commit_offset("group", "left", offset, index), 7)
                .topics[0]
                .partitions[0]
                .error_code
            ):
                offsets[index] = offset
        self.restart(1)
        self.wait(self.unsettled)
        self.append(self._logs)  # the first write reads the time at which the segment began
        self._waits()
        answer = self.coordinated(OffsetFetchRequest("group", [OffsetFetchRequestTopic("left", list(offsets))]), 6)
        found = {part.partition_index: part.committed_offset for topic in answer.topics for part in topic.partitions}
        expect("the offsets of a group after a start", found, offsets, Guarantee.COMMITTED_OFFSETS)
        self._session, self._told = (0, 0), {}

    def _stick(self) -> None:
        stuck, *others = self._logs
        self.append(self._logs)
        cache = self.cool(100)
        cache.fixed_ms = lambda path: 3 * _PROMPT_MS if path.startswith(str(stuck)) else None
        self.processes[1].forget_reads()
        alone, mixed = _Fetch([(stuck, stuck.start)]), _Fetch([(log, log.start) for log in self._logs])
        answers, searched = self._send(alone), list[Any]()
        search = requests.list_offsets(stuck.topic, 1, stuck.index)
        self.send(1, search, 7, searched.append, peer=self.new_client())
        self._check_answer(mixed, self._send(mixed))
        self._search(others[0])
        self.append(others)
        cache.fixed_ms = lambda _path: None
        self.run(3 * _PROMPT_MS)
        self._check_answer(alone, answers)
        self.wait(lambda: ["a search does not go on after its read"] * (not searched), _PROMPT_MS)

    def _clean(self) -> None:
        """The cleaner reads a megabyte at a time, so only a large segment can miss the page cache in its middle."""
        stream, is_large = self.stream, self._kind != "cleaner"
        self.keys, self.value_bytes = 12, [100, 150_000, 150_000] if is_large else [10, 150]
        configs = {"internal.segment.bytes": 3 << 20 if is_large else 1000, "min.cleanable.dirty.ratio": 0}
        (log,) = self.known("left", 1, configs)
        for _ in range(16 if is_large else 30):
            self.append([log])
        self.cool(stream.pick([50, 100]))
        self._logs = [log]
        self._search(log)
        self.processes[1].forget_reads()
        self.admin(requests.alter_configs("left", {"cleanup.policy": "compact", "segment.ms": 1}))
        self.run(400)
        self.append([log])
        written, closed = log.records(), log.batches[-1].first
        newest = {one.key: one.offset for one in written}
        newest_closed = {one.key: one.offset for one in written[:closed]}
        for _ in range(4):
            self.run(400)
            kept = self._read_all(log)
            if lost := set(newest.values()) - kept:
                fail(f"the cleaner has removed offset {min(lost)}, the newest of its key", Guarantee.COMPACTION)
            if kept <= {*newest_closed.values(), *range(closed, log.end())}:
                return
        fail("the cleaner leaves old values in a log that is not in the page cache", Guarantee.PROGRESS)

    def _read_all(self, log: KnownLog) -> set[int]:
        written, offsets, offset = log.records(), set[int](), 0
        while offset < log.end():
            part, found = self.read(log.topic, log.index, offset)
            if part is None or not part.records or any(one[:4] != written[one.offset][:4] for one in found):
                fail(f"{log} does not have its records from offset {offset} on", Guarantee.COMPACTION)
            offsets.update(one.offset for one in found)
            offset = max(one.next_offset for one in batches(part.records))
        return offsets
