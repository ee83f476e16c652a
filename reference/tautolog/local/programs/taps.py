"""The programs of one cluster, and the taps through which the proxy shows them their traffic.

The operating system says which process has opened a connection. So a program can take the address from anywhere, and needs no
client id of its own. Other clients are followed too, under their client ids, but nothing holds their messages.
"""

from __future__ import annotations

import asyncio
import os
import time
from collections import Counter
from contextlib import ExitStack, suppress
from itertools import count
from pathlib import Path
from typing import IO, TYPE_CHECKING, Any, Final

import attrs

from tautolog.client.traffic import COMMITS, HEARTBEATS, Conversation, Exchange, Frames, Traffic
from tautolog.history.consumption import actor_prefix
from tautolog.local.broker_process import BrokerError
from tautolog.local.ports import reserve
from tautolog.local.programs import members
from tautolog.local.programs.addresses import redirect
from tautolog.local.programs.dependencies import Dependency
from tautolog.local.programs.faults import Fault, Route
from tautolog.local.programs.refusals import Refusals
from tautolog.local.programs.sessions import Sessions
from tautolog.local.programs.state import TRACE
from tautolog.local.proxy import CHUNK, Tap
from tautolog.protocol.messages import api_keys

if TYPE_CHECKING:
    from tautolog.local.programs.pace import Pace
    from tautolog.local.programs.peers import Peers
    from tautolog.local.programs.program import Program
    from tautolog.local.programs.run import Run

AWAITED: Final = COMMITS | HEARTBEATS | {api_keys.JOIN_GROUP, api_keys.PRODUCE}
"""The answers that matter after the end of a run: they say whether its commit or produce counts, and under which id it is a member."""
LAST_ANSWER_S: Final = 60.0


class ClientTap(Tap):
    """Follows a connection."""

    def __init__(self, conversation: Conversation) -> None:
        self._conversation = conversation

    async def request(self, data: bytes) -> bytes:
        self._conversation.sent(data)
        return data

    async def answer(self, data: bytes) -> bytes:
        self._conversation.answered(data)
        return data


class RunTap(Tap):
    """Follows a connection of a run, and holds or refuses its messages for the faults. Only whole frames pass."""

    def __init__(self, conversation: Conversation, program: Program, run: Run, client: asyncio.WriteTransport) -> None:
        self._conversation = conversation
        self._injector = program.injector
        self._run = run
        self._client = client
        self._requests, self._answers = Frames(), Frames()
        self._refusals = Refusals()
        program.connected(run, client)

    async def request(self, data: bytes) -> bytes:
        await self._injector.delay()
        frames = list(self._requests.add(data))
        for index, frame in enumerate(frames):
            for exchange in self._conversation.sent(frame):
                self._run.sessions.note(exchange)
                if error := await self._injector.meet_kafka_request(self._run, exchange):
                    frames[index] = self._refusals.replace_request(exchange, error)
                else:
                    frames[index] = self._injector.hurried(frame, exchange)
        self._injector.thaw(self._run)
        await self._pass()
        return b"".join(frames) if self._requests.is_kafka else data

    async def answer(self, data: bytes) -> bytes:
        await self._injector.delay()
        data = self._whole(data)
        for exchange in await self._answered(data):
            await self._injector.meet_kafka_response(self._run, exchange)
        await self._pass()
        return data

    async def closed(self, answers: asyncio.StreamReader) -> None:
        """Read the last answers that matter."""
        self._run.connections.discard(self._client)
        self._run.sessions.members.drop_requests(self._conversation.waiting)
        with suppress(TimeoutError):
            async with asyncio.timeout(LAST_ANSWER_S):
                while any(one.key in AWAITED for one in self._conversation.waiting) and (
                    data := await answers.read(CHUNK)
                ):
                    for exchange in await self._answered(self._whole(data)):
                        await self._run.sessions.leave_unknown(exchange)

    def _whole(self, data: bytes) -> bytes:
        frames = b"".join(map(self._refusals.replace_response, self._answers.add(data)))
        return frames if self._answers.is_kafka else data

    async def _answered(self, data: bytes) -> list[Exchange]:
        exchanges = self._conversation.answered(data)
        for exchange in exchanges:
            self._run.sessions.note(exchange)
        if self._run.is_absent:
            await asyncio.shield(self._run.sessions.leave_groups())
        return exchanges

    async def _pass(self) -> None:
        await self._run.reachable.wait()
        if self._client not in self._run.connections or self._run.fault == "kill":
            raise ConnectionResetError


class Programs:
    """The commands of the supervisor for programs. A program is known by the path of its output."""

    def __init__(self, tell: members.Tell) -> None:
        self.traffic = Traffic(time.monotonic)
        self._tell = tell
        self._programs: dict[str, Program] = {}
        self._peers: dict[str, Peers] = {}
        """They outlast a program's `close`, because a comparison starts it again for each run."""
        self._fixed_ports: dict[int, ExitStack] = {}
        """Reservations, so that no outgoing connection gets the port of a proxy between two runs."""
        self._owners: dict[str, Sessions] = {}
        self._paces: dict[str, dict[str, Pace]] = {}
        self._marks = count(1)
        self._runs: Counter[str] = Counter()
        """How many runs each command has had. No two may have the same name while the traffic remembers that the first has ended."""

    def forget(self) -> None:
        """Drop all that is known of the traffic, because its topics are deleted."""
        self.traffic.forget()
        if not self._programs:
            self._runs.clear()

    def tap(self, client_id: str, client: asyncio.WriteTransport) -> Tap:
        """Return the tap for a new connection."""
        for program in self._programs.values():
            if run := program.run_of(client, is_own=False):
                return RunTap(Conversation(self.traffic, run.name), program, run, client)
        return ClientTap(Conversation(self.traffic, f"client {client_id}".strip()))

    async def start(
        self,
        log: str,
        commands: dict[str, list[str]],
        environment: dict[str, str],
        folder: str,
        instances: int,
        dependencies: dict[str, tuple[str, int, int]] | None = None,
    ) -> None:
        """Start the commands of a program, each under its name, and a proxy for each of its dependencies."""
        from tautolog.local.programs.peers import Peers  # noqa: PLC0415  # only programs need psutil
        from tautolog.local.programs.process_tree import ProcessTree  # noqa: PLC0415  # same
        from tautolog.local.programs.program import Program  # noqa: PLC0415  # same
        from tautolog.local.programs.run import Run  # noqa: PLC0415  # same

        proxies = await self._open_proxies({name: Route(*route) for name, route in (dependencies or {}).items()})
        routes = {name: Route(*proxy.target, proxy.port) for name, proxy in proxies.items()}
        launches = {name: redirect(words, environment, routes) for name, words in commands.items()}
        peers = self._peers.setdefault(log, Peers(may_trace=environment.get(TRACE, "") not in {"", "0"}))

        def start(name: str, instance: int, output: IO[bytes]) -> Run:
            self._runs[name] += 1
            run, (words, variables) = f"{actor_prefix(name)}{self._runs[name]}", launches[name]
            output.write(f"--- {run} starts{f' as instance {instance}' if instances > 1 else ''}\n".encode())
            own = variables | {"TAUTOLOG_INSTANCE": str(instance)}
            try:
                tree = ProcessTree(words, own, folder, output, f"{log}:{next(self._marks)}")
            except (OSError, ValueError) as error:
                raise OSError(f"{words[0]} cannot be started: {error}") from None
            return Run(name, run, tree, Sessions(self._tell, self._owners), self.traffic)

        self._programs[log] = Program(start, commands, instances, Path(log), proxies, peers, self.traffic)
        try:
            await self._programs[log].begin()
        except OSError as error:
            await self.close(log)
            raise BrokerError(str(error)) from None

    async def _open_proxies(self, routes: dict[str, Route]) -> dict[str, Dependency]:
        proxies: dict[str, Dependency] = {}
        for name, route in routes.items():
            port = route.proxy_port
            try:
                if port:
                    reservation = self._fixed_ports.setdefault(port, ExitStack())
                    reservation.close()
                    reserve(1, reservation, port)
                proxies[name] = Dependency(name, route)
            except OSError as error:
                for proxy in proxies.values():
                    await proxy.close()
                reason = os.strerror(error.errno or 0)
                raise BrokerError(f"dependency {name}: its proxy cannot listen on port {port}: {reason}") from None
        return proxies

    async def close(self, log: str | None = None) -> None:
        """End a program, or all of them."""
        for one in [one for one in self._programs if log in {None, one}]:
            await self._programs.pop(one).close()
        while log is None and self._fixed_ports:
            self._fixed_ports.popitem()[1].close()

    async def strike(self, log: str, fault: str) -> None:
        """Cause a fault now."""
        await self._get(log).strike_all(fault)

    async def arm(self, log: str, topic: str, faults: list[str], outage_s: float, start_timeout_s: float) -> None:
        """Let faults wait for their moments, one after the other, and count the requests from 0."""
        program = self._get(log)
        try:
            parsed = [Fault.parse(text) for text in faults]
        except ValueError as error:
            raise BrokerError(str(error)) from None
        for fault in parsed:
            if fault.dependency and fault.dependency not in program.dependencies:
                raise BrokerError(f"{fault}: the program has no dependency {fault.dependency}")
        if parsed:  # the runs until now show the servers, so later ones are spared the side effects of tracing
            self._peers[log].may_trace = False
        self._peers[log].sample_if_due(program.processes)  # now, because the pause must not fall into a fault
        program.injector.arm(topic, parsed, outage_s, start_timeout_s)

    async def disarm(self, log: str) -> None:
        """Begin no more faults."""
        self._get(log).injector.disarm()

    async def kill_hung(self, log: str, name: str, sign: str) -> None:
        """Kill a run, because a `sign` shows that it hangs."""
        self._get(log).injector.kill_hung(name, sign)

    async def kill_readers(self, log: str, places: list[tuple[str, int]]) -> None:
        """Kill the runs that read these partitions, because the partitions hang."""
        injector = self._get(log).injector
        for topic, partition in places:
            injector.kill_readers((topic, partition))

    async def hurry(self, log: str) -> None:
        """Shorten the waits of a program that a check drives."""
        self._get(log).injector.hurry(self._paces.setdefault(log, {}))

    async def relent(self, log: str) -> None:
        """End an error that lasts."""
        self._get(log).injector.relent()

    async def delay(self, log: str, most_s: float, seed: int) -> None:
        """Delay each message of a program by a random time, which harms no correct program."""
        self._get(log).injector.delay_by(most_s, seed)

    async def other_places(self, log: str) -> list[str]:
        """Return where a program may have written a dead letter that no proxy has seen."""
        return self._get(log).other_places()

    async def servers(self, log: str) -> tuple[list[str], bool]:
        """Return the servers that a program has used without a proxy, and whether short connections were visible."""
        peers = self._peers[log]
        if log in self._programs:
            peers.sample(self._programs[log].processes())
        return peers.servers, peers.is_traced

    async def own_ports(self, log: str) -> list[int]:
        """Return the ports at which a program or a proxy has been seen to listen."""
        return [port for port in self._peers[log].own if isinstance(port, int)]

    async def state(self, log: str) -> dict[str, Any]:
        """Return the fields of a `ProgramState`."""
        program = self._get(log)
        living = [run.sessions.members for run in program.runs.values() if not run.has_ended]
        abandoned = await members.abandoned(living, self._tell, time.monotonic())
        return attrs.asdict(attrs.evolve(program.state(), abandoned=abandoned))

    async def forget_failures(self) -> None:
        """A check begins. Before it, the test may have ended the programs with a fault of the brokers."""
        for program in self._programs.values():
            program.forget_failures()

    async def events(self, position: int) -> Any:
        """Return the position for the next call, and the events from `position` on."""
        return self.traffic.since(position)

    def _get(self, log: str) -> Program:
        if log not in self._programs:
            raise BrokerError("this program was stopped and cannot be restarted: start a new one with kafka.run()")
        return self._programs[log]
