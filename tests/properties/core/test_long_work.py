"""Long work: jobs in slices, the line of long requests, the backlog of a coordinator, and timers.

* A step does no more work than its budget, and no job waits for all the others.
* The requests of a connection end in their order, each once. One that waits for the disk, or fails, holds up no other connection.
* A backlog repeats each attempt until it succeeds, also after an exception.
* Timers run in their order, a limited number in each step.
"""

from bisect import insort
from collections import Counter
from functools import partial

from support.broker.runtime import FakeRuntime
from support.draws import drawn
from support.sizes import size
from tautolog.core.coordinator.backlog import RETRY_MS, Backlog
from tautolog.core.partition.long_requests import LongRequests
from tautolog.core.runtime.disk_reads import Pause
from tautolog.core.runtime.limits import NodeLimits
from tautolog.core.runtime.node import Disconnect, DiskRead, Peer
from tautolog.core.runtime.ports import Extent
from tautolog.core.runtime.timers import Timers
from tautolog.protocol.errors import ErrorCode

PIECE = 4000
READ_MS = 200
"""All other work needs less time."""


class RequestFailed(Exception):  # noqa: N818  # a test plays a bug with it
    pass


class Node(FakeRuntime):
    def __init__(self, draws):
        super().__init__(draws, {})
        self.played_errors = RequestFailed
        self.spent = Counter()
        self.disconnected = []
        self.read_ends_ms = {}

    def run_with_disk(self, duration_ms):
        end_ms = self.now_ms + duration_ms
        while self.now_ms < end_ms:
            self.run(5)
            effects, self.outbox[:] = list(self.outbox), []
            for effect in effects:
                if type(effect) is DiskRead:
                    self.read_ends_ms[effect.extent] = self.now_ms + READ_MS
                elif type(effect) is Disconnect:
                    self.disconnected.append(effect.peer.connection)
            for extent in [one for one, at_ms in self.read_ends_ms.items() if at_ms <= self.now_ms]:
                del self.read_ends_ms[extent]
                self.disk_answered(self.now, extent, timed_out=False)

    def working(self, pieces, path="", *, fails=False):
        """With a `path`, it needs the disk after its first piece."""
        for number in range(pieces):
            self.spent[self.now_ms] += PIECE
            yield PIECE
            if path and not number:
                pause = Pause(1)
                pause.extent, pause.again = Extent(path, 0, 1), False
                yield pause
                assert pause.read is not None, "work continues before its read has ended, so it waits for the disk"
                assert pause.read.ended, "work continues before its read has ended, so it waits for the disk"
        if fails:
            raise RequestFailed


@drawn(size(8, 1000))
def test_step_keeps_its_budget_and_no_job_waits_for_all_others(draws):
    node = Node(draws)
    began_ms, ended_ms = node.now_ms, {}

    def job(number, pieces, path):
        yield from node.working(pieces, path)
        ended_ms[number] = node.now_ms - began_ms

    plans = [(200, ""), *((draws.between(1, 6), draws.pick(["", "", "a", "b"])) for _ in range(8))]
    draws.step(f"jobs begin, each with its pieces and the file that it reads: {plans}")
    jobs = [node.slices.start("a job", job(number, *plan)) for number, plan in enumerate(plans)]
    node.run_with_disk(5)
    cancelled = draws.choose(
        "the job that is cancelled", [number for number, one in enumerate(jobs) if one.running and number] or [-1]
    )
    if cancelled > 0:
        jobs[cancelled].cancel()
    node.run_with_disk(2 * READ_MS)
    assert set(ended_ms) == set(range(len(jobs))) - {cancelled}, "the jobs that have ended"
    for number, took_ms in ended_ms.items():
        assert not number or plans[number][1] or took_ms < ended_ms[0], "a short job waits for the end of a long one"
    assert (most := max(node.spent.values())) <= node.limits.slice_cost + PIECE, (
        f"one step does work with a cost of {most}"
    )
    assert not node.slices.busy, "whether work is left"


@drawn(size(15, 1500))
def test_requests_of_a_connection_end_in_their_order_and_hold_up_no_other(draws):
    node = Node(draws)
    turns = LongRequests(node)
    sent = {connection: [] for connection in range(4)}
    ended = {connection: [] for connection in sent}
    failing = []
    for number in range(16):
        connection, pieces = draws.below(4), draws.pick([1, 1, 6])
        fails = connection == 1 and pieces > 1 and draws.below(2) == 1
        (failing if fails else sent[connection]).append(connection if fails else number)
        path = f"file-{number}" if connection == 0 and len(sent[0]) in {1, 3} else ""
        draws.step(
            f"connection {connection} sends request {number} of {pieces} pieces"
            + ", which reads" * bool(path)
            + ", which fails" * fails
        )
        then = partial(ended[connection].append, number)
        if turns.now_or_later(Peer(connection, "/client"), partial(node.working, pieces, path, fails=fails), then):
            then()
        node.run_with_disk(draws.pick([0, 0, 5]))
    node.run_with_disk(READ_MS // 2)
    for connection in (1, 2, 3):
        assert ended[connection] == sent[connection], f"the ended requests of connection {connection}"
    node.run_with_disk(3 * READ_MS)
    assert ended[0] == sent[0], "the ended requests of a connection that needs the disk"
    assert node.disconnected == failing, "the connections that were ended"
    assert list(turns.waiting) == [], "the connections that still wait"


@drawn(size(1, 2))
def test_connections_take_turns(draws):
    node = Node(draws)
    turns, ended = LongRequests(node), []
    for connection in (0, 0, 0, 1, 1, 2):
        turns.now_or_later(Peer(connection, "/client"), partial(node.working, 9), partial(ended.append, connection))
    node.run(READ_MS)
    assert ended == [0, 1, 2, 0, 1, 0], "the order in which connections have their turns"


@drawn(size(10, 1500))
def test_timers_run_in_their_order_and_only_a_few_in_a_step(draws):
    timers = Timers(NodeLimits(timers_at_once=3))
    waiting, ran = [], []
    for now_ms in range(30):
        for _ in range(draws.below(6)):
            at_ms, number = now_ms + draws.between(-1, 2), timers.count
            draws.step(f"at {now_ms} ms, set timer {number} for {at_ms} ms")
            insort(waiting, (at_ms, number, timers.at(at_ms, partial(ran.append, number))))
        if waiting and draws.below(2):
            _, number, timer = waiting.pop(draws.below(len(waiting)))
            draws.step(f"cancel timer {number}")
            timer.cancel()
        due = [number for at_ms, number, _ in waiting[:3] if at_ms <= now_ms]
        del waiting[: len(due)], ran[:]
        for action in timers.due(now_ms):
            action()
            if draws.below(6) == 5:  # a timer that a timer sets waits for the next millisecond
                insort(waiting, (now_ms + 1, timers.count, timers.at(now_ms, partial(ran.append, timers.count))))
        assert ran == due, "the list of the timers of a step"
        assert timers.next_deadline() == (waiting[0][0] if waiting else None), "the next deadline"


@drawn(size(8, 1500))
def test_backlog_repeats_each_attempt_until_it_ends(draws):
    node = Node(draws)
    tries = Counter()
    errors = [ErrorCode.KAFKA_STORAGE_ERROR, ErrorCode.NOT_ENOUGH_REPLICAS]
    plans = [[*draws.some(errors, 500_000), draws.pick([ErrorCode.NONE, ErrorCode.NOT_COORDINATOR])] for _ in range(9)]

    draws.step(f"the attempts of each write end with {[[one.name for one in plan] for plan in plans]}")

    def attempt(key):
        yield from node.working(draws.noise.between(1, 3), fails=key < 0)
        tries[key] += 1
        return plans[key][min(tries[key], len(plans[key])) - 1]

    backlog = Backlog(node, "a backlog", attempt, partial(tries.update, [-1]))
    backlog.add([-1])
    node.run(5)
    assert tries[-1] == 1, "how often the owner of a backlog learns of an exception"
    for first in range(0, len(plans), 3):
        backlog.add(range(first, first + 3))
        node.run(draws.pick([0, 1, RETRY_MS // 2, 4 * RETRY_MS]))
    node.run(4 * RETRY_MS)
    found = [tries[key] for key in range(len(plans))]
    assert found == list(map(len, plans)), "the number of attempts for each write"
