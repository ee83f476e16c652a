"""The commands of a service: each instance starts again by itself when it ends. Its `FaultInjector` causes the faults that wait for a moment."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Collection, Coroutine, Iterator, Mapping
from functools import partial
from pathlib import Path
from typing import IO, Any, Final

import psutil

from tautolog.client.traffic import Traffic
from tautolog.local.programs import elsewhere
from tautolog.local.programs.dependencies import Dependency
from tautolog.local.programs.faults import Fault
from tautolog.local.programs.injector import FaultInjector
from tautolog.local.programs.names import NAMES
from tautolog.local.programs.peers import Peers
from tautolog.local.programs.process_tree import POLL_S
from tautolog.local.programs.run import Run
from tautolog.local.programs.state import CommandState, Consumer, ProgramState

RESTART_S: Final = (0.2, 2.0)
"""The shortest and the longest wait after a run has ended by itself."""
Instance = tuple[str, int]
"""The name of a command, and the number of one of its copies."""


class Program:
    """Runs `instances` copies of each command. `start` starts one of them, with its output in a file, or raises `OSError`."""

    def __init__(
        self,
        start: Callable[[str, int, IO[bytes]], Run],
        commands: Collection[str],
        instances: int,
        log: Path,
        dependencies: Mapping[str, Dependency],
        peers: Peers,
        traffic: Traffic,
    ) -> None:
        self.runs: dict[Instance, Run] = {}
        """The last run of each instance."""
        self.dependencies = dependencies
        self.injector = FaultInjector(self, commands)
        self._start = start
        self._instances = instances
        self._folder = log.parent
        self._log = log.open("ab", buffering=0)
        self._tasks: set[asyncio.Task[None]] = set()
        self._failures = {(command, number): 0 for command in commands for number in range(1, instances + 1)}
        """How often each instance has ended by itself since it committed, or since a fault."""
        self._idle: set[Instance] = set()
        """The instances whose previous run has exited because it had nothing to do."""
        self._disturbed: set[Run] = set()
        """The runs into which a fault was injected, which may be why they exit."""
        self._unused: dict[str, int] = {}
        """The lowest number of instances that had no connection at one time, for each command that has had any."""
        self._proxies = {one.port for one in dependencies.values()}
        """The ports of the proxies that the program uses."""
        self._peers, self._traffic = peers, traffic
        peers.own |= self._proxies

    async def begin(self) -> None:
        """Start the instances. Raises `OSError`."""
        for instance in self._failures:
            self._start_run(instance)
            self.spawn(self._keep_running(instance))
        for dependency in self.dependencies.values():
            await dependency.serve(self.injector, self.run_of, self._say)

    async def close(self) -> None:
        """Kill all processes for good."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        self.injector.disarm()
        for run in self.runs.values():
            await run.end("is killed at the end of the test")
        for dependency in self.dependencies.values():
            await dependency.close()
        self._log.close()

    def state(self) -> ProgramState:
        """Describe the program for the process of the test."""
        injector, activities = self.injector, self.injector.activities.values()
        return ProgramState(
            commands={command: self._state_of(command) for command in injector.activities},
            instances=self._instances,
            armed=injector.armed,
            striking=injector.is_striking,
            pair_step="none" if injector.pair is None else injector.pair.step,
            struck=injector.struck,
            topics_after_error=sorted(injector.topics_after_error),
            rejected_topics=sorted(injector.rejected_topics),
            with_lasting_errors=sorted(injector.with_lasting_errors),
            reads=[(*place, offset) for activity in activities for place, offset in activity.starts.items()],
            starts_at_end=any(activity.starts_at_end for activity in activities),
            skips=[skip for activity in activities for skip in activity.skips],
            consumers=list(self._consumers()),
        )

    def _consumers(self) -> Iterator[Consumer]:
        for run in self.runs.values():
            activity = self.injector.activities[run.command]
            if (activity.may_commit or activity.readers) and not run.has_ended:
                yield Consumer(
                    run.name,
                    has_fetched=run.has_fetched,
                    errors=len(run.commits_at_errors),
                    is_silent=activity.may_commit and run.commits_at_errors[-1:] == [run.commits],
                    has_left=run.has_left,
                    commit_s=math.ceil(activity.hold_s),
                    refusals=run.refusals,
                )

    def _state_of(self, command: str) -> CommandState:
        activity = self.injector.activities[command]
        return CommandState(
            seen=sorted(activity.seen),
            usual_topics=sorted(activity.usual_topics),
            requests={name: activity.requests[name] for name in self.dependencies},
            refusable=dict(activity.refusable),
            used_dependencies=sorted(activity.used_dependencies),
            may_commit=activity.may_commit,
            commits_offsets=activity.commits_offsets,
            commit_interval_s=activity.pace.interval_s(may_commit=activity.may_commit),
            uncommitted=activity.uncommitted(),
            has_fetched=bool(activity.readers),
            starts_at_end=activity.starts_at_end,
            may_start_at_end=activity.may_start_at_end,
            is_starting=not any(
                run.is_up() or instance in self._idle for instance, run in self.runs.items() if run.command == command
            ),
            failures=min(count for (name, _), count in self._failures.items() if name == command),
            unused=self._unused.get(command, 0),
        )

    def _runs_of(self, command: str) -> list[Run]:
        return [run for run in self.runs.values() if run.command == command]

    def processes(self) -> list[psutil.Process]:
        """Return the processes of all instances."""
        return [process for run in self.runs.values() if not run.has_ended for process in run.tree.members()]

    def other_places(self) -> list[str]:
        """Return the files that have changed since the first error, and the servers that the program uses without a proxy."""
        since, trees = self.injector.first_error_at, [run.tree for run in self.runs.values()]
        if since is None:
            return []
        processes = self.processes()
        words = {word for tree in trees for word in tree.words}
        files = elsewhere.files(processes, trees[0].folder, words, since, self._folder)
        return sorted(files) + sorted(elsewhere.servers(processes, self._proxies))

    def forget_failures(self, command: str | None = None) -> None:
        """Count the ends of one command, or of all, from 0 again, because the earlier ones have an explanation."""
        self._failures |= {instance: 0 for instance in self._failures if command in {None, instance[0]}}

    def connected(self, run: Run, client: asyncio.WriteTransport) -> None:
        """Note a new connection to Kafka."""
        run.connections.add(client)
        self._proxies.add(client.get_extra_info("sockname")[1])
        run.connected()
        unused = sum(not other.connections for other in self._runs_of(run.command))
        self._unused[run.command] = min(unused, self._unused.get(run.command, unused))

    def run_of(self, client: asyncio.BaseTransport, *, is_own: bool = True) -> Run | None:
        """Return the run that has opened a connection. With `is_own`, only this program knows the address."""
        runs = [run for run in self.runs.values() if not run.has_ended]
        if is_own and len(self.runs) == 1:  # asking the system needs milliseconds
            return next(iter(self.runs.values()))
        peer, own = client.get_extra_info("peername"), client.get_extra_info("sockname")
        return next((run for run in runs if peer and run.tree.has_connection(peer, own)), None)

    def spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    def _say(self, text: str) -> None:
        self._log.write(f"--- {text}\n".encode())

    def _start_run(self, instance: Instance) -> None:
        start = partial(self._start, *instance, self._log)
        self.runs[instance] = self._peers.follow(instance[0], start, self.processes)

    async def _keep_running(self, instance: Instance) -> None:
        while True:
            run = self.runs[instance]
            while run.tree.code is None and run.fault != "stop":  # noqa: ASYNC110  # the end of a process is polled anyway
                await asyncio.sleep(POLL_S)
            if run.tree.code == 0 and run not in self._disturbed and self.injector.activities[run.command].readers:
                self._idle.add(instance)
                await self._restart_idle(instance)
            else:
                self._idle.discard(instance)
                await self._restart(instance)

    async def _restart_idle(self, instance: Instance) -> None:
        """A consumer that exits whenever it is idle counts as running throughout.

        Each start would otherwise reset the timeout of the test, so a missing result would never count as lost.
        """
        backlog, name = self._traffic.backlog, self.runs[instance].name
        stand_in = f"{name} (idle)"
        backlog.hand_over(name, stand_in)
        try:
            await self._restart(instance)
            backlog.hand_over(stand_in, self.runs[instance].name)
        finally:
            backlog.ended(stand_in)

    async def _restart(self, instance: Instance) -> None:
        run, has_worked = self.runs[instance], False
        if not run.has_ended:
            self._say(f"{run.name} has ended ({await run.until_ended()})")
            has_worked = run.tree.code == 0 and run in self.injector.activities[run.command].readers.values()
        if run.fault not in {"kill", "stop"}:
            if run.tree.code:
                self._peers.note_crash(run.command)
            self._failures[instance] = 0 if has_worked else self._failures[instance] + 1
            if not (self.injector.hurries and run in self._disturbed):  # in a check, only a crash loop needs a backoff
                await asyncio.sleep(min(RESTART_S[0] * max(1, self._failures[instance]), RESTART_S[1]))
        while self.injector.brokers_are_away:  # noqa: ASYNC110  # a new client would back off for several seconds
            await asyncio.sleep(POLL_S)
        try:
            self._start_run(instance)
        except OSError as error:
            self._say(f"it cannot start again: {error}")
            run.fault = None
            self._disturbed.discard(run)

    # faults

    async def strike_all(self, fault: str) -> None:
        """Cause a fault in each instance now, or end it with `resume`. After `kill` and `stop`, wait for the next start."""
        runs = list(self.runs.values())
        for run in runs:
            if fault == "resume":
                run.resume()
            else:
                self.strike(run, fault)
        for run in runs:
            await self.take_effect(run)

    def strike(self, run: Run, fault: str, when: str = "") -> None:
        """Begin a fault of the processes. `when` is for the story."""
        self._disturbed.add(run)
        run.strike(fault, when)
        self._say(f"{NAMES.name(fault)}: {run.name} {when}".strip())

    def disconnect(self, dependency: str) -> None:
        """Reset the connections of all runs to a dependency."""
        self.dependencies[dependency].reset_connections()

    def tell(self, run: Run, error: Fault, words: str) -> None:
        """Write an error into the story and into the output."""
        self._disturbed.add(run)
        run.note("fault", words)
        self._say(f"{NAMES.name(error.kind)}: {run.name} {words}")

    async def take_effect(self, run: Run) -> None:
        """Wait until a run that must end has a successor, and until an absent one has lost its sessions."""
        while run.fault in {"kill", "stop"} and run in self.runs.values():  # noqa: ASYNC110  # the end of a process is polled anyway
            await asyncio.sleep(POLL_S)
        if run.is_absent:
            await run.sessions.leave_groups()
