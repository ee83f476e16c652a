"""Many consumers ask for nearly the same records at the same time, from the page cache or from the disk.

* Each gets the answer that it would get alone, with records if there are any. A search by time finds the first such record.
* A fetch that waits is answered as soon as it has enough, and not before. A fetch session tells each change.
* The event loop does not wait for the disk, and a file that does not answer delays only its own readers.
* A follower, the cleaner and a coordinator that loads get the same records from the disk as from the page cache.
"""

from collections.abc import Sequence
from typing import NamedTuple

import pytest

from support.draws import drawn
from support.sizes import size
from support.storage.known_logs import KnownCluster, KnownLog
from tautolog.core.runtime.limits import NodeLimits
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from tautolog.protocol.messages.find_coordinator import FindCoordinatorRequest
from tautolog.protocol.messages.offset_fetch import OffsetFetchRequest, OffsetFetchRequestTopic
from tautolog.protocol.records.batch import batches
from tautolog.sim import requests

PROMPT_MS = 900
"""Enough for several slow reads of the disk, and less than each timer that could hide a lost wake-up."""
ALL = 1 << 20
LARGEST_TIME = -3


class Fetch(NamedTuple):
    positions: Sequence[tuple[KnownLog, int]]
    committed: bool = False
    limit: int = ALL
    total: int = ALL
    epochs_ahead: int | None = None
    """The leader epoch that it names, if any, minus the right one."""


class Consumers(KnownCluster):
    def __init__(self, draws, kind):
        self.kind = kind
        super().__init__(draws, {"log.cleaner.backoff.ms": 300}, 1 + (self.kind == "follower"))
        self.limits = NodeLimits(
            least_read_ahead_bytes=draws.choose("least_read_ahead_bytes", [50, 50, 1 << 18]),
            unbounded_read_bytes=draws.choose("unbounded_read_bytes", [100, 1 << 16]),
            short_request_cost=draws.choose("short_request_cost", [20, 15_000]),
            journal_read_bytes=150,
        )
        self.logs = []
        self.transactions = []
        self.session = 0, 0
        self.told = {}

    def rounds(self, count):
        for _ in range(count):
            ends = [(log, log.end(committed=True)) for log in self.logs]
            self.change()
            self.processes[1].forget_reads()
            self.follow()
            self.neighbours(self.draws.pick([ends, ends, [(log, self.any_offset(log)) for log in self.logs]]))
            self.search(self.draws.pick(self.logs))
            if self.draws.below(3) == 0:
                self.wait_for_records()
        self.catch_up(self.draws.pick(self.logs))
        self.never_waited()

    def waits(self):
        """The files of the topics for which the event loop has waited since the last call."""
        cache = self.processes[1].disk.system.page_cache
        if cache is None:
            return []
        paths, cache.waits = cache.waits, {}
        return [path for path in paths if path.startswith(("left", "right"))]

    def never_waited(self):
        assert self.waits() == [], "the list of the files for which the event loop has waited"

    def change(self):
        draws = self.draws
        logs = self.logs if draws.below(4) < 3 else [draws.pick(self.logs)]
        for _ in range(writes := draws.pick([2, 2, 2, 1, 1, 0])):
            number = draws.below(2)
            transaction = self.transactions[number]
            if transaction.sequences and draws.below(3) < 2:
                self.transactions[number] = self.finish(transaction, commit=draws.below(2) == 0)
            else:
                self.append(logs, draws.pick([None, transaction]))
        log = draws.pick(logs)
        if not writes:
            log.start = draws.between(log.start, (log.start + log.end(committed=True) + 1) // 2)
            draws.step(f"delete the records of {log} before offset {log.start}")
            self.never_waited()
            self.ask_leader(log.topic, log.index, requests.delete_records(log.topic, log.start, log.index), 2)
            # The request may time out: a follower that joins just after it learns the start only at the end of its fetch.
            replicas = self.replicas(log.topic, log.index)
            self.wait(lambda: [f"{log} keeps deleted records" for one in replicas if one.log_start_offset < log.start])
            self.run(20)
            self.waits()  # a deletion of records waits for the disk, as a recovery does

    def any_offset(self, log):
        return self.draws.between(max(log.start - 1, 0), log.end() + 1)

    # fetches

    def _leader(self):
        return self.leader("left", 0)

    def _request(self, fetch, **fields):
        topics = []
        for log, offset in fetch.positions:
            epoch = self.image.topics[log.topic].partitions[log.index].leader_epoch
            named = -1 if fetch.epochs_ahead is None else epoch + fetch.epochs_ahead
            topics.append(
                FetchTopic(log.topic, partitions=[FetchPartition(log.index, named, offset, -1, -1, fetch.limit)])
            )
        return FetchRequest(topics=topics, max_bytes=fetch.total, isolation_level=int(fetch.committed), **fields)

    def _send(self, fetch, **fields):
        """Return the list that gets the answer."""
        positions = ", ".join(f"{log} at {offset}" for log, offset in fetch.positions)
        unusual = {
            name: value for name, value in fetch._asdict().items() if value != Fetch._field_defaults.get(name, value)
        }
        self.draws.step(f"fetch {positions} {unusual | fields or ''}")
        answers = []
        self.send(self._leader(), self._request(fetch, **fields), 12, answers.append, peer=self.new_client())
        return answers

    def check_answer(self, fetch, answers):
        """Wait for the answer, and return its parts."""
        assert self.run(PROMPT_MS, lambda: answers), (
            f"a fetch has no answer after {PROMPT_MS} ms, although it need not wait"
        )
        by_name = {
            (topic.topic, part.partition_index): part for topic in answers[0].responses for part in topic.partitions
        }
        parts, sizes = {log: by_name[log.topic, log.index] for log, _ in fetch.positions}, []
        for log, offset in fetch.positions:
            part = parts[log]
            if fetch.epochs_ahead:
                assert part.error_code == ErrorCode.UNKNOWN_LEADER_EPOCH, "the error for a later epoch"
                continue
            limit = min(fetch.limit, max(fetch.total - sum(sizes), 0))
            wanted = FetchPartition(fetch_offset=offset, partition_max_bytes=limit)
            log.check_part(wanted, part, committed=fetch.committed, is_first=not any(sizes))
            sizes.append(len(part.records or b""))
        has_records = any(offset < log.end(committed=fetch.committed) for log, offset in fetch.positions)
        assert not has_records or any(sizes) or any(part.error_code for part in parts.values()), (
            "a fetch gets no records although there are some, so its client takes that for the end"
        )
        return parts

    def neighbours(self, positions):
        """Consumers that differ in one thing each."""
        draws = self.draws
        usual = Fetch(positions, committed=draws.below(2) == 0)
        fetches = [
            usual,
            usual._replace(committed=not usual.committed),
            usual._replace(limit=draws.pick([1, 100, 250])),
            usual._replace(total=draws.pick([1, 200, 500])),
            usual._replace(positions=positions[::-1], epochs_ahead=draws.below(2)),
            usual._replace(positions=[(log, offset + 1) for log, offset in positions[1:]]),
        ]
        first = draws.below(2)
        sent = [(fetch, self._send(fetch)) for fetch in fetches[first:]]
        for fetch, answers in sent:
            self.check_answer(fetch, answers)
        self.change()  # the answers of a moment ago must not come again
        self.check_answer(usual, self._send(usual))

    def catch_up(self, log):
        """Read from the start with one limit, as the broker expects when it reads ahead."""
        fetch, offset = Fetch([], committed=self.draws.below(2) == 0, limit=self.draws.pick([200, 450])), log.start
        while offset < log.end(committed=fetch.committed):
            fetch = fetch._replace(positions=[(log, offset)])
            offset = max(one.next_offset for one in batches(self.check_answer(fetch, self._send(fetch))[log].records))
            if self.draws.below(6) == 5:
                fetch = fetch._replace(committed=not fetch.committed, limit=self.draws.pick([200, 450]))

    def wait_for_records(self):
        """Consumers wait at the end. One wants more than comes, and one waits for the end of a transaction."""
        log = self.draws.pick(self.logs)
        eager = Fetch([(one, one.end()) for one in self.logs])
        modest, greedy = (self._send(eager, max_wait_ms=1500, min_bytes=least) for least in (1, ALL))
        self.run(5)
        self.append([log])
        self.check_answer(eager, modest)
        assert not greedy, "a fetch is answered before it has its min_bytes, and before its time"
        self.run(1500)
        self.check_answer(eager, greedy)
        careful = Fetch([(log, stable := log.end(committed=True))], committed=True)
        for number, transaction in enumerate(self.transactions):
            if any(batch.first == stable and batch.transaction is transaction for batch in log.batches):
                answers = self._send(careful, max_wait_ms=5000, min_bytes=1)
                self.transactions[number] = self.finish(transaction, commit=True)
                self.check_answer(careful, answers)

    def follow(self):
        """A consumer with a session names its positions only when they change, and must still learn each border."""
        number, epoch = self.session
        moved = [(log, log.end()) for log in self.logs if log not in self.told or self.told[log][2] != log.end()]
        body = self._request(Fetch(moved, committed=True), session_id=number, session_epoch=epoch)
        answer = self.ask(self._leader(), body, 12)
        assert answer.error_code == 0, "the error of a fetch session"
        self.session = answer.session_id, epoch + 1
        by_name = {(log.topic, log.index): log for log in self.logs}
        for topic in answer.responses:
            for part in topic.partitions:
                borders = part.log_start_offset, part.last_stable_offset, part.high_watermark
                self.told[by_name[topic.topic, part.partition_index]] = borders
        for log in self.logs:
            borders = log.start, log.end(committed=True), log.end()
            assert self.told.get(log) == borders, f"what a fetch session knows of {log}"

    def search(self, log):
        draws, records = self.draws, log.records()
        if not records:
            return
        largest = max(one.timestamp for one in records)
        committed, searches = draws.below(2), []
        times = [draws.pick(records).timestamp + draws.below(2) for _ in range(2)]
        markers = [batch.first for batch in log.batches if not batch.records]  # only the broker knows their times
        times += [] if log.start or markers else [LARGEST_TIME]
        for time in times:
            draws.step(f"search {log} for the time {time}")
            body = requests.list_offsets(log.topic, time, log.index, isolation_level=committed)
            searches.append((time, answers := []))
            self.send(self._leader(), body, 7, answers.append)
        self.wait(lambda: ["a search by time has no answer" for _, answers in searches if not answers], PROMPT_MS)
        for time, answers in searches:
            part = answers[0].topics[0].partitions[0]
            first = next((one.offset for one in records if one.timestamp >= (time if time > 0 else largest)), log.end())
            if part.offset in markers and part.timestamp >= time:
                first = min(first, part.offset)
            right = 0, first if first < log.end(committed=bool(committed)) else -1
            assert (part.error_code, part.offset) == right, f"the offset of the time {time} in {log}"

    # the others that read

    def _move(self):
        """No new record wakes the follower meanwhile, also not after a read that has failed."""
        self.draws.step("all partitions move to broker 2, and two reads fail")
        self.cool(100)
        self.processes[1].forget_reads()
        self.processes[1].disk.fail("read", "right-*.log", times=2)
        for log in self.logs:
            self.admin(requests.reassign(log.topic, log.index, [1, 2]))
        self.wait(self.unsettled, 9000)
        self.processes[1].disk.heal()
        for log in self.logs:
            self.elect(log.topic, log.index, 2)
        self.wait(self.unsettled)
        self.session, self.told = (0, 0), {}

    def _restart(self):
        """The rounds after it need the state of the open transactions."""
        self.coordinated(FindCoordinatorRequest("group", 0), 3)
        self.run(50)
        offsets = {}
        for offset in range(8):
            index = self.draws.below(2)
            if (
                not self.ask(1, requests.commit_offset("group", "left", offset, index), 7)
                .topics[0]
                .partitions[0]
                .error_code
            ):
                offsets[index] = offset
        self.restart(1)
        self.wait(self.unsettled)
        self.append(self.logs)  # the first write reads the time at which the segment began
        self.waits()
        answer = self.coordinated(OffsetFetchRequest("group", [OffsetFetchRequestTopic("left", list(offsets))]), 6)
        found = {part.partition_index: part.committed_offset for topic in answer.topics for part in topic.partitions}
        assert found == offsets, "the offsets of a group after a start"
        self.session, self.told = (0, 0), {}

    def stick(self):
        stuck, *others = self.logs
        self.append(self.logs)
        cache = self.cool(100)
        self.draws.step(f"the files of {stuck} do not answer")
        cache.fixed_ms = lambda path: 3 * PROMPT_MS if path.startswith(str(stuck)) else None
        self.processes[1].forget_reads()
        alone, mixed = Fetch([(stuck, stuck.start)]), Fetch([(log, log.start) for log in self.logs])
        answers, searched = self._send(alone), []
        search = requests.list_offsets(stuck.topic, 1, stuck.index)
        self.send(1, search, 7, searched.append, peer=self.new_client())
        self.check_answer(mixed, self._send(mixed))
        self.search(others[0])
        self.append(others)
        cache.fixed_ms = lambda _path: None
        self.run(3 * PROMPT_MS)
        self.check_answer(alone, answers)
        self.wait(lambda: ["a search does not go on after its read"] * (not searched), PROMPT_MS)

    def read_all(self, log):
        written, offsets, offset = log.records(), set(), 0
        while offset < log.end():
            part, found = self.read(log.topic, log.index, offset)
            assert part is not None, f"{log} does not have its records from offset {offset} on"
            assert part.records, f"{log} does not have its records from offset {offset} on"
            assert not any(one[:4] != written[one.offset][:4] for one in found), (
                f"{log} does not have its records from offset {offset} on"
            )
            offsets.update(one.offset for one in found)
            offset = max(one.next_offset for one in batches(part.records))
        return offsets


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["warm", "follower", "restart", "stuck file"])
@drawn(size(2, 60))
def test_consumer_gets_the_answer_that_it_would_get_alone(kind, draws):
    cluster = Consumers(draws, kind)

    cluster.start()
    configs = {
        "internal.segment.bytes": draws.pick([1200, ALL]),
        "index.interval.bytes": draws.pick([100, 4096]),
    }
    cluster.logs = cluster.known("left", 2, configs) + cluster.known("right", 1, configs)
    cluster.transactions = [cluster.begin(name) for name in ("one", "other")]
    if cluster.kind != "warm":
        cluster.cool(draws.pick([30, 70, 100]))
    cluster.rounds(7 if cluster.kind == "warm" else 4)
    if cluster.kind == "follower":
        cluster._move()
    elif cluster.kind == "restart":
        cluster._restart()
    elif cluster.kind == "stuck file":
        cluster.stick()
    cluster.rounds(2)


@pytest.mark.quick("small")
@pytest.mark.parametrize("segments", ["small", "large"])
@drawn(size(1, 60))
def test_cleaner_keeps_the_newest_values_of_a_log_on_the_disk(segments, draws):
    """The cleaner reads a megabyte at a time, so only a large segment can miss the page cache in its middle."""
    cluster = Consumers(draws, segments)
    cluster.start()
    is_large = cluster.kind == "large"
    cluster.keys, cluster.value_bytes = 12, [100, 150_000, 150_000] if is_large else [10, 150]
    configs = {"internal.segment.bytes": 3 << 20 if is_large else 1000, "min.cleanable.dirty.ratio": 0}
    (log,) = cluster.known("left", 1, configs)
    for _ in range(16 if is_large else 30):
        cluster.append([log])
    cluster.cool(draws.pick([50, 100]))
    cluster.logs = [log]
    cluster.search(log)
    cluster.processes[1].forget_reads()
    cluster.admin(requests.alter_configs("left", {"cleanup.policy": "compact", "segment.ms": 1}))
    cluster.run(400)
    cluster.append([log])
    written, closed = log.records(), log.batches[-1].first
    newest = {one.key: one.offset for one in written}
    newest_closed = {one.key: one.offset for one in written[:closed]}
    for _ in range(4):
        cluster.run(400)
        kept = cluster.read_all(log)
        assert not (lost := set(newest.values()) - kept), (
            f"the cleaner has removed offset {min(lost)}, the newest of its key"
        )
        if kept <= {*newest_closed.values(), *range(closed, log.end())}:
            return
    pytest.fail("the cleaner leaves old values in a log that is not in the page cache")
