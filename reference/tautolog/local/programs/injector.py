"""Lets the faults of a program wait for their moments, one after the other.

It makes the bad moment, and does not race for it. The proxies ask before they pass a message, so it can hold one side until the other
has moved:

* A produce, or a request to a dependency, is held until Kafka has stored a commit, or until it is clear that the program waits.
* A program is frozen at the first byte of its commit, and stays so until Kafka has stored it. So its handler cannot finish meanwhile.
* A refused produce counts as a fault until the next commit, and a test sends nothing during a fault. Otherwise the next record
  could crash the program before it commits, and so repair the loss.
* An outage has its whole length, whatever the program does, because a commit meanwhile may be that of an earlier record.
  So have lasting error responses. But an error that is repeated for its dead letter ends with that dead letter.
"""

from __future__ import annotations

import asyncio
import random
import time
from collections import deque
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final, Protocol

from tautolog.client.traffic import Exchange, Place
from tautolog.local.programs import moments
from tautolog.local.programs.activity import Activity
from tautolog.local.programs.faults import Fault
from tautolog.local.programs.freezer import Freezer
from tautolog.local.programs.names import ERRORS, PAIR, UNDER_LOAD
from tautolog.local.programs.pace import LONGEST_WORK_S, Pace
from tautolog.local.programs.pair import Pair
from tautolog.local.programs.process_tree import POLL_S
from tautolog.local.programs.refusals import REFUSALS
from tautolog.protocol.codec import decode_request, encode_request
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.frames import SIZE_BYTES
from tautolog.protocol.messages import api_keys

if TYPE_CHECKING:
    from tautolog.local.programs.protocols.parser import Parser
    from tautolog.local.programs.run import Run
    from tautolog.local.programs.target import Target

UNDER_WAY_S: Final = 0.25
"""A commit that is stored so soon after the begin of a fault may be an earlier one, which is not past the record of that fault."""
THAW_S: Final = 0.5
"""The end of a connection freezes its run too, and brings no request after which it could continue."""
RESPONSE_S: Final = 2.0
"""How long a fault waits for a response. A request such as a long poll may have none."""
REFUSE_S: Final = 3.0
"""How long produces, or the requests to a dependency, are refused at most."""
RESTART_S: Final = 1.0
"""How long the brokers are away in a restart."""
TAKEOVER_S: Final = 8.0
"""How long a run is absent at most. Another instance hears of the rebalance with its next heartbeat, after 3 to 5 s."""
ABSENT_S: Final = 0.5
"""How long a run is absent after the takeover, or if nobody can take over."""
FETCH_WAIT_MS: Final = 100
"""The longest wait of a fetch during a check. Many clients neither rejoin nor stop before their fetch returns, after up to 10 s."""

Step = Callable[[], Awaitable[None]]


class Connection(Protocol):
    """What the faults need of a connection to a dependency."""

    dependency: str

    def reset(self) -> None:
        """Break it."""


class FaultInjector:
    """The faults of one program, which has these `commands`."""

    def __init__(self, program: Target, commands: Iterable[str]) -> None:
        self.activities = {command: Activity() for command in commands}
        self.struck: list[str] = []
        self.topics_after_error: set[str] = set()
        """The faults that have struck, and the topics that were first written after an error. Each `arm` empties both."""
        self.first_error_at: float | None = None
        """The time of day at which the program first had a reason for a dead letter."""
        self._program = program
        self._topic = ""
        self._outage_s = self._start_timeout_s = 0.0
        self._waiting: deque[Fault] = deque()
        self._passed = 0
        """How often the moment of the first waiting fault has come."""
        self._striking = 0
        self._awaited: object = None
        """The request or the connection whose response the present fault waits for."""
        self._responded, self._begun = asyncio.Event(), asyncio.Event()
        self._refused: tuple[Run, set[str], ErrorCode] | None = None
        self._unreachable: tuple[Run, str] | None = None
        """The dependency that resets each request of a run."""
        self._down: str | None = None
        """The dependency that has an outage."""
        self.pair: Pair | None = None
        self._failing: str | None = None
        """The dependency whose error responses last."""
        self.with_lasting_errors: set[str] = set()
        self.rejected_topics: set[str] = set()
        self._dead_letters = ""
        """The topic in which the present error waits for a dead letter."""
        self._has_rejected = asyncio.Event()
        self._unrefused: set[Run] = set()
        """The runs that have had no commit refused since the last fault, if that was a fault of the processes."""
        self.brokers_are_away = self.hurries = False
        self._freezer = Freezer()
        self._thawing: asyncio.Task[None] | None = None
        """The task that thaws the program. It runs while the first waiting fault needs the freezer."""
        self._most_delay_s, self._chance = 0.0, random.Random(0)  # noqa: S311  # no secret

    @property
    def armed(self) -> int:
        """How many faults wait for their moments."""
        return len(self._waiting)

    @property
    def is_striking(self) -> bool:
        """Whether a fault has begun, and is not over."""
        return bool(self._striking)

    def arm(self, topic: str, faults: Iterable[Fault], outage_s: float, start_timeout_s: float) -> None:
        """Let faults wait for their moments.

        The program reads `topic`. A pair waits at most `start_timeout_s` for the new process.
        """
        self._topic, self._waiting = topic, deque(faults)
        self._outage_s = outage_s
        self._start_timeout_s = start_timeout_s
        self.struck, self.topics_after_error = [], set()
        for activity in self.activities.values():
            activity.requests.clear()
            activity.refusable.clear()
        self._prepare()

    def disarm(self) -> None:
        """Drop the faults that wait. One that has begun goes on to its end."""
        self._waiting.clear()
        self._end_freezing()

    def hurry(self, paces: dict[str, Pace]) -> None:
        """Shorten the waits that prove nothing. `paces` outlives the program, so that a fresh start need not measure them again."""
        self.hurries = True
        for command, activity in self.activities.items():
            activity.pace = paces.setdefault(command, activity.pace)
            activity.pace.forget_runs()

    def hurried(self, frame: bytes, exchange: Exchange) -> bytes:
        """Return the frame that the broker gets for a request."""
        if not self.hurries or exchange.key != api_keys.FETCH or exchange.request.max_wait_ms <= FETCH_WAIT_MS:
            return frame
        exchange.request.max_wait_ms = FETCH_WAIT_MS
        return b"".join(encode_request(*decode_request(frame[SIZE_BYTES:])[:4], exchange.request))

    def relent(self) -> None:
        """Stop refusing produces or the requests to a dependency, because the program has already given up."""
        self._refused = self._unreachable = None

    def delay_by(self, most_s: float, seed: int) -> None:
        """Delay each message by a random time from now on."""
        self._most_delay_s = most_s
        self._chance.seed(seed)

    async def delay(self) -> None:
        """Wait before a message passes."""
        if self._most_delay_s:
            await asyncio.sleep(self._chance.uniform(0, self._most_delay_s))

    def thaw(self, run: Run) -> None:
        """Let a run continue whose last bytes were not the commit that a fault waits for. It may have a new connection."""
        if self._thawing is not None and self._waiting and self._waiting[0].is_for(run.command):
            self._freezer.watch(run)
            self._freezer.thaw(run)

    def is_down(self, run: Run, dependency: str) -> bool:
        """Note that a run tries to reach a dependency. Return whether that dependency is away."""
        return dependency == self._down or (self.pair is not None and self.pair.blocks(run, dependency))

    # The proxies hold a message until these methods return.

    async def meet_kafka_request(self, run: Run, exchange: Exchange) -> ErrorCode | None:
        """Look at a request to Kafka. Return the error with which it must be refused."""
        if self.brokers_are_away or (self.pair is not None and self.pair.blocks(run)):
            run.break_connections()
            return None
        if run.has_ended:
            return None
        moment = moments.of_request(exchange)
        self._note_request(run, exchange, moment)
        if moment == "before_produce" and self._dead_letters and self._dead_letters in _topics(exchange):
            self._reject_dead_letters(run)
        if fault := self._take(run, partial(_begins_at_request, exchange, moment)):
            if fault.kind in REFUSALS:
                self._launch(run, fault, exchange=exchange)
                return REFUSALS[fault.kind][1]
            if fault.moment == "after_commit":
                run.tree.freeze()
                self._end_freezing(run)
                self._launch(run, fault, self._expect(exchange))
            else:
                holds = fault.moment == "before_produce" and fault.kind not in ERRORS
                await self._launch(run, fault, self._hold(run, "its produce") if holds else None).wait()
        return self._lasting_refusal(run, exchange) if moment == "before_produce" else None

    def _lasting_refusal(self, run: Run, produce: Exchange) -> ErrorCode | None:
        if self.pair is not None and self.pair.refuses_produces():
            return REFUSALS["refuse_produce"][1]
        if self._refused is None:
            return None
        refused, topics, error = self._refused
        return error if run is refused and topics & _topics(produce) else None

    async def meet_kafka_response(self, run: Run, exchange: Exchange) -> None:
        """Look at a response of Kafka."""
        if run.has_ended:
            return
        moment = moments.of_answer(exchange)
        activity = self.activities[run.command]
        activity.note_response(run, exchange, moment)
        if run in self._unrefused and moments.is_refused_commit(exchange):
            self._note_refusal(run)
        await self.hold_response(exchange)
        reads_input = any(topic == self._topic for topic, _ in activity.readers)
        if moment == "after_fetch" and reads_input and self._topic not in _topics(exchange):
            return
        if fault := self._take(run, partial(_begins_at_response, exchange, moment)):
            if moment == "after_fetch":
                self._launch(run, fault, partial(asyncio.sleep, fault.share * activity.pace.work_s))
            else:
                await self._launch(run, fault).wait()

    async def meet_request(self, run: Run, connection: Connection) -> None:
        """Look at the first bytes of a request to a dependency."""
        name = connection.dependency
        self.activities[run.command].requests[name] += 1
        run.connected()
        if run.is_up():
            self.activities[run.command].used_dependencies.add(name)
        if self.is_down(run, name) or self._unreachable == (run, name):
            connection.reset()
            run.note("noted", f"tries a request to {name}, but its connection is reset")
            return
        fault = self._take(run, lambda fault: fault.dependency == name and fault.kind != "fail_request")
        if fault is not None and fault.moment != "before_response":
            self._unreachable = (run, name) if fault[:2] == ("reset", "from_request") else None
            hold = None if fault.kind in ERRORS else self._hold(run, f"its request {fault.number} to {name}")
            self._note_error()  # the program may give up a request that is held
            await self._launch(run, fault, hold, connection=connection).wait()
            if fault.kind in {"kill", "reset", "outage", PAIR}:
                return
        elif fault is not None:
            self._launch(run, fault, self._expect(connection), connection=connection)
        run.note("requested", name)

    async def refuses(self, run: Run, dependency: str, parser: Parser) -> bool:
        """Look at a request to which a dependency could respond with an error. Return whether it must."""
        self.activities[run.command].refusable[dependency] += 1
        if parser.can_last:
            self.with_lasting_errors.add(dependency)
        if fault := self._take(run, lambda fault: fault.dependency == dependency and fault.kind == "fail_request"):
            await self._launch(run, fault).wait()
        elif dependency != self._failing:
            return False
        run.note("noted", f"gets {parser.error} from {dependency}, which has not executed the request")
        return True

    async def hold_response(self, request: object) -> None:
        """If a fault waits for this response, let it strike first."""
        if self._awaited is request:
            self._responded.set()
            await self._begun.wait()

    # what the traffic tells

    def _note_request(self, run: Run, exchange: Exchange, moment: str | None) -> None:
        activity = self.activities[run.command]
        if activity.note_request(run, exchange, moment):
            self._program.forget_failures(run.command)
        elif moment == "before_produce" and self.first_error_at is None:
            activity.usual_topics |= _topics(exchange)
        elif moment == "before_produce":
            usual = (other.usual_topics for other in self.activities.values())
            self.topics_after_error |= _topics(exchange).difference(*usual)

    def _note_error(self) -> None:
        self.first_error_at = self.first_error_at or time.time()

    # the course of a fault

    def _prepare(self) -> None:
        """A stable group has no rebalance, so for that moment a first fault causes one."""
        self._passed = 0
        self._end_freezing()
        if self._waiting and self._waiting[0].moment == "in_rebalance":
            self._striking += 1
            self._program.spawn(self._cause_rebalance(self._waiting[0]))
        elif self._waiting and self._waiting[0].moment == UNDER_LOAD:
            self._program.spawn(self._strike_soon(self._waiting[0]))
        elif self._waiting and _may_freeze(self._waiting[0]) and not self._striking:
            self._thawing = self._program.spawn(self._keep_thawing())

    async def _keep_thawing(self) -> None:
        while True:
            for run in self._program.runs.values():
                self.thaw(run)
            await asyncio.sleep(THAW_S)

    def _end_freezing(self, frozen: Run | None = None) -> None:
        if self._thawing is not None:
            self._thawing.cancel()
            self._thawing = None
            self._freezer.end(frozen)

    def _chosen_run(self, fault: Fault) -> Run:
        runs = [run for run in self._program.runs.values() if fault.is_for(run.command)]
        return runs[int(fault.share * len(runs))]

    async def _strike_soon(self, fault: Fault) -> None:
        await asyncio.sleep(fault.share * LONGEST_WORK_S)
        while self._waiting and self._waiting[0] is fault:
            run = self._chosen_run(fault)
            if not run.has_ended and self._take(run, lambda _: True):
                self._launch(run, fault)
            await asyncio.sleep(POLL_S)

    async def _cause_rebalance(self, fault: Fault) -> None:
        run = self._chosen_run(fault)
        self._strike_process(run, fault.kind)
        await self._outlast(run)
        self._striking -= 1

    def _strike_process(self, run: Run, kind: str, when: str = "") -> None:
        self._unrefused = set(self._program.runs.values())  # the rebalance concerns the other instances too
        self._program.strike(run, kind, when)

    def _take(self, run: Run, begins: Callable[[Fault], bool]) -> Fault | None:
        """Return the first waiting fault, if this message is the one that it waits for."""
        if self._striking or not self._waiting or run.fault is not None:
            return None
        if not self._waiting[0].is_for(run.command) or not begins(self._waiting[0]):
            return None
        self._passed += 1
        return self._waiting.popleft() if self._passed >= self._waiting[0].number else None

    def _launch(
        self,
        run: Run,
        fault: Fault,
        first: Step | None = None,
        *,
        exchange: Exchange | None = None,
        connection: Connection | None = None,
    ) -> asyncio.Event:
        """Let a fault strike after the step `first`. The event says that it has begun."""
        self._striking += 1
        self._begun = asyncio.Event()
        self._dead_letters, self._has_rejected = fault.dead_letters, asyncio.Event()
        self._end_freezing()
        if fault.kind in ERRORS:
            self._note_error()
            self._unrefused = set()
            run.has_left = False  # a consumer that it has closed earlier says nothing about this error
        if exchange is not None and exchange.key == api_keys.PRODUCE:
            self._refused = run, _topics(exchange), REFUSALS[fault.kind][1]
        self._program.spawn(self._strike(run, fault, first, connection, self._begun))
        return self._begun

    async def _strike(
        self, run: Run, fault: Fault, first: Step | None, connection: Connection | None, begun: asyncio.Event
    ) -> None:
        struck = self.struck
        try:
            if first is not None:
                await first()
            if fault.is_pair:
                self.pair = Pair(self._program, run, fault, commits=self.activities[run.command].may_commit)
                self.pair.begin()
            elif fault.kind in ERRORS:
                self._program.tell(run, fault, fault.words)
            else:
                self._strike_process(run, fault.kind, fault.when)
            if fault.kind == "reset" and connection is not None:
                connection.reset()
            elif fault.kind == "outage" and fault.dependency:
                self._down = fault.dependency
                self._program.disconnect(fault.dependency)
            elif fault.is_lasting_error:
                self._failing = fault.dependency
            elif fault.kind in {"restart_broker", "outage"}:
                self.brokers_are_away = True
                for one in self._program.runs.values():
                    one.break_connections()
        finally:
            begun.set()
        if self.pair is not None:
            await self._outlast_pair(self.pair, run, fault)
        elif fault.kind in ERRORS:
            await self._outlast_error(run, fault)
        else:
            await self._outlast(run)
        struck.append(str(fault))
        self._striking -= 1
        self._prepare()

    def _expect(self, request: object) -> Step:
        """Return the step that waits for the response to a request."""
        self._awaited, self._responded = request, asyncio.Event()

        async def wait() -> None:
            with suppress(TimeoutError):
                await asyncio.wait_for(self._responded.wait(), RESPONSE_S)
            self._awaited = None

        return wait

    def _hold(self, run: Run, what: str) -> Step:
        """Return the step that waits until the program has committed, or clearly waits."""
        run.note("noted", f"has {what} held by the network")
        limit_s = self.activities[run.command].hold_s

        async def wait() -> None:
            await asyncio.sleep(UNDER_WAY_S)  # after an earlier commit, a timer needs its whole interval for the next
            await self._until_commit(run, limit_s - UNDER_WAY_S, least_s=0)

        return wait

    async def _until_commit(
        self, run: Run, limit_s: float, lasts: Callable[[], object] = lambda: True, least_s: float = UNDER_WAY_S
    ) -> None:
        commits, deadline = run.commits, time.monotonic() + limit_s
        await asyncio.sleep(least_s)
        while run.commits == commits and not run.has_ended and time.monotonic() < deadline and lasts():  # noqa: ASYNC110  # the end of a process is polled anyway
            await asyncio.sleep(POLL_S)

    async def _outlast(self, run: Run) -> None:
        """Wait until a fault is over. An absent run returns when another instance works on its partitions."""
        activity = self.activities[run.command]
        places = [place for place, reader in activity.readers.items() if reader is run]
        await self._program.take_effect(run)
        if not run.reachable.is_set():
            has_others = any(other.command == run.command and other is not run for other in self._program.runs.values())
            deadline = time.monotonic() + TAKEOVER_S * bool(places and has_others and "in_rebalance" in activity.seen)
            while time.monotonic() < deadline and all(activity.readers[place] is run for place in places):  # noqa: ASYNC110  # same
                await asyncio.sleep(POLL_S)
            await asyncio.sleep(ABSENT_S)
            run.resume()
        self._program.forget_failures(run.command)

    async def _outlast_pair(self, pair: Pair, run: Run, fault: Fault) -> None:
        await pair.outlast(self._outage_s, self._start_timeout_s)
        self.pair = None
        self._successor(run).note("fault", f"can reach {fault.party} again")
        self._note_end_of_error(self._program.runs.values())

    def _successor(self, run: Run) -> Run:
        """Return this run, or the newest of its command if it has been replaced."""
        runs = [other for other in self._program.runs.values() if other.command == run.command]
        return run if run in runs else max(runs, key=lambda other: other.started_at)

    async def _outlast_error(self, run: Run, fault: Fault) -> None:
        if fault.lasts_s:
            await self._outlast_outage(run, fault)
            runs = list(self._program.runs.values())
        else:
            runs = list(self._program.runs.values()) if self.brokers_are_away else [run]
            await self._outlast_refusals(run)
        if self._dead_letters:  # a producer that nobody waits for may send it after the commit
            await self._until_dead_letter(max(REFUSE_S, self.activities[run.command].hold_s))
            self._dead_letters = ""
        if self._refused is not None:
            await self._outlast_refusals(self._refused[0])
        self._note_end_of_error(runs)

    async def _outlast_refusals(self, run: Run) -> None:
        commits, was_refused = run.commits, self._refused is not None
        if self.brokers_are_away:
            await asyncio.sleep(RESTART_S)
        elif self._refused or self._unreachable:
            await self._until_commit(run, REFUSE_S, lambda: self._refused or self._unreachable)
        self.brokers_are_away, self._refused, self._unreachable = False, None, None
        activity = self.activities[run.command]
        if was_refused and activity.may_commit and run.commits == commits:
            await self._until_commit(run, activity.hold_s)

    async def _outlast_outage(self, run: Run, fault: Fault) -> None:
        await self._until_dead_letter(fault.lasts_s)
        self._down = self._failing = None
        self.brokers_are_away = False
        words = "gets no more errors from {}" if fault.is_lasting_error else "can reach {} again"
        self._successor(run).note("fault", words.format(fault.party))

    async def _until_dead_letter(self, limit_s: float) -> None:
        """An error that rejects no dead letters waits for the whole time."""
        with suppress(TimeoutError):
            await asyncio.wait_for(self._has_rejected.wait(), limit_s)

    def _reject_dead_letters(self, run: Run) -> None:
        """From now on, the error goes on as `reject_produce` does."""
        self._refused = run, {self._dead_letters}, REFUSALS["reject_produce"][1]
        self.rejected_topics.add(self._dead_letters)
        self._dead_letters = ""
        self._has_rejected.set()

    # runs that hang

    def _note_end_of_error(self, runs: Iterable[Run]) -> None:
        """An error is over, so these runs must get back to their work. The test decides whether they hang."""
        self._program.forget_failures()
        for run in runs:
            run.commits_at_errors.append(run.commits)

    def _note_refusal(self, run: Run) -> None:
        """A fault of the processes has led to an error, after which this run must get back to its work too."""
        self._unrefused.remove(run)
        run.has_left = False
        run.refusals += 1
        run.commits_at_errors.append(run.commits)

    def kill_hung(self, name: str, sign: str) -> None:
        """Kill the run of this name, as a health check would. `sign` says what shows its hang."""
        for run in self._program.runs.values():
            if run.name == name and not run.has_ended and run.fault is None:
                run.note("hung", sign)
                self._program.strike(run, "kill", f"because it {sign}")

    def kill_readers(self, place: Place) -> None:
        """Kill the runs that read a partition which hangs. Only the test can know that, because it sees the results."""
        for activity in self.activities.values():
            if run := activity.readers.get(place):
                self.kill_hung(run.name, f"has stopped working on partition {place[1]} of {place[0]} after an error")


def _topics(exchange: Exchange) -> set[str]:
    return {topic for topic, _ in exchange.places}


def _may_freeze(fault: Fault) -> bool:
    return fault.moment == "after_commit" and fault.kind in {"kill", "pause"}


def _freezes(fault: Fault, exchange: Exchange) -> bool:
    return _may_freeze(fault) and exchange.key == api_keys.OFFSET_COMMIT


def _begins_at_request(exchange: Exchange, moment: str | None, fault: Fault) -> bool:
    if fault.topic and fault.topic not in _topics(exchange):
        return False
    if fault.kind in REFUSALS:
        is_new = moment is not None or exchange.key == api_keys.TXN_OFFSET_COMMIT
        return is_new and exchange.key == REFUSALS[fault.kind][0]
    return moment == ("before_commit" if _freezes(fault, exchange) else fault.moment)


def _begins_at_response(exchange: Exchange, moment: str | None, fault: Fault) -> bool:
    return moment == fault.moment and fault.kind not in REFUSALS and not _freezes(fault, exchange)
