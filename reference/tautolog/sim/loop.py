"""An asyncio event loop for one process of the simulated world.

It behaves like the documented event loop of asyncio, but in virtual time. Callbacks run in the order in which they became ready. Timers follow the clock of
the process's machine. Sockets use the simulated network. The world's scheduler runs each turn of the loop: it stops doing so when
the process is killed, and waits while the process is paused.

The order of events does not depend on an address, a hash or a real clock. TLS, datagrams, subprocesses and file descriptors are not
supported and raise an error.
"""

# mypy: disable-error-code="override"
# asyncio's stubs have type variables and keywords that change with the version of Python

from __future__ import annotations

import asyncio
import contextvars
import errno
import inspect
import math
import socket
from collections import deque
from collections.abc import Callable, Coroutine, Generator, Iterator
from contextlib import contextmanager, suppress
from heapq import heappop, heappush
from typing import Any, Final, NoReturn, TypeVar

from tautolog.common.lookups import Query
from tautolog.net.disk.cold_reads import ColdRead
from tautolog.sim.disk import Sync
from tautolog.sim.machine import LOCAL, LOCAL_NAMES, Machine, Tenant
from tautolog.sim.resolver import Resolver
from tautolog.sim.scheduler import MICROSECOND, MILLISECOND, SECOND
from tautolog.sim.transport import Port, SimServer, SimTransport, SocketLoop

T = TypeVar("T")
Callback = Callable[..., object]

TURN_NS: Final = 30 * MICROSECOND
"""The duration of one turn of a loop. Without it, a program that waits in a busy loop would stop the time."""
LONG_STEP_NS: Final = 1000 * MICROSECOND
"""Work that is shorter takes no time. Each delay costs some events, and the core's clock shows only milliseconds."""
RESOLUTION_S: Final = 1e-9
UPTIME_S: Final = 1000
"""The time on the loop's clock when a machine starts. Some programs read a time near 0 as "never"."""


_get_running_loop: Final = asyncio._get_running_loop  # noqa: SLF001  # documented for those who write event loops
_set_running_loop: Final = asyncio._set_running_loop  # noqa: SLF001  # documented for those who write event loops


def _nothing() -> None:
    """Replaces a cancelled callback."""


@contextmanager
def as_running_loop(loop: Any) -> Iterator[None]:
    """Within the block, `asyncio.get_running_loop` returns `loop`. So a test can play the loop for one part of the server."""
    before = _get_running_loop()
    _set_running_loop(loop)
    try:
        yield
    finally:
        _set_running_loop(before)


class SimHandle(asyncio.TimerHandle):
    """A callback that is due now or later. It has no data for asyncio's debug mode."""

    __slots__ = ()

    def __init__(
        self, when: float, callback: Callback, args: tuple[Any, ...], context: contextvars.Context | None
    ) -> None:
        self._when = when
        self._callback = callback
        self._args = args
        self._context = contextvars.copy_context() if context is None else context
        self._cancelled = False

    def __repr__(self) -> str:
        return f"<SimHandle {self._callback!r}{' cancelled' * self._cancelled}>"

    def cancel(self) -> None:
        self._cancelled = True
        self._callback = _nothing  # a cancelled timer must not keep objects alive
        self._args = ()


class SimFuture(asyncio.Future[T]):
    """A future with a hash that depends on its number, not on its address. So the order in a set is always the same."""

    number = 0

    def __hash__(self) -> int:
        return self.number


class SimTask(asyncio.Task[T]):
    """A task with a hash that depends on its number, not on its address."""

    def __init__(self, number: int, coroutine: Any, **options: Any) -> None:
        self.number = number
        super().__init__(coroutine, **options)
        self._log_destroy_pending = (
            False  # the time at which Python frees the task of a killed process is not deterministic
        )

    def __hash__(self) -> int:
        return self.number


class SimLoop(SocketLoop):
    """The loop of one run of one process."""

    def __init__(self, machine: Machine, process: Tenant) -> None:
        self.process = process
        self.machine = machine
        self.scheduler = machine.site.scheduler
        self.signals: dict[int, tuple[Callback, tuple[Any, ...]]] = {}
        self.transports = {}
        self._connected: dict[Any, SimTransport] = {}
        self._resolver = Resolver(machine.site.name_troubles, self.find, self._after_thread)
        self._clock = self.machine.clock
        self._ready: deque[SimHandle] = deque()
        self._timers: list[tuple[float, int, SimHandle]] = []
        self._timers_made = 0
        self._armed_ns = -1
        self._turn_due = False
        self._inside = False
        self._paused = False  # because it is stopped or busy
        self._stopped = self._busy = False
        self._work_began_ns = self._work_ends_ns = 0
        self._parked = False
        self._closed = False
        self._numbers = 0
        self._tasks: dict[int, SimTask[Any]] = {}  # asyncio has only weak references to its tasks
        self._task_factory: Any = None
        self._exception_handler: Any = None

    # time

    def time(self) -> float:
        """The machine's monotonic clock, in seconds."""
        return self._clock.monotonic_ns(self.scheduler.now_ns) / SECOND + UPTIME_S

    def clock_changed(self) -> None:
        """Schedule the next timer again, because the rate of the machine's clock has changed."""
        self._armed_ns = -1
        self._arm()

    def _arm(self) -> None:
        """Schedule a turn for the time at which the first timer is due."""
        timers = self._timers
        while timers and timers[0][2]._cancelled:  # noqa: SLF001  # our own handle
            heappop(timers)
        if not timers:
            return
        shown_ns = math.ceil((timers[0][0] - UPTIME_S) * SECOND)
        now_ns = self.scheduler.now_ns
        at_ns = max(
            self._clock.reach(shown_ns, now_ns), now_ns + TURN_NS
        )  # a timer that sets itself again uses time, too
        if self._armed_ns < 0 or at_ns < self._armed_ns:
            self._armed_ns = at_ns
            self.scheduler.at(at_ns, self._on_timer, at_ns)

    def _on_timer(self, at_ns: int) -> None:
        if at_ns == self._armed_ns and not self._closed:
            self._armed_ns = -1
            if not self._turn_due:
                self._turn_due = True
                self.turn()

    # callbacks

    def call_soon(self, callback: Callback, *args: Any, context: contextvars.Context | None = None) -> SimHandle:
        """Call `callback` in the next turn."""
        handle = SimHandle(0, callback, args, context)
        self._ready.append(handle)
        if not self._turn_due:
            self._turn_due = True
            self.scheduler.after(TURN_NS, self.turn)
        return handle

    def call_soon_threadsafe(self, callback: Callback, *args: Any, **options: Any) -> SimHandle:
        """Call `callback` in the next turn. There are no threads."""
        return self.call_soon(callback, *args, **options)

    def call_later(
        self, delay: float, callback: Callback, *args: Any, context: contextvars.Context | None = None
    ) -> SimHandle:
        """Call `callback` in `delay` seconds."""
        return self.call_at(self.time() + delay, callback, *args, context=context)

    def call_at(
        self, when: float, callback: Callback, *args: Any, context: contextvars.Context | None = None
    ) -> SimHandle:
        """Call `callback` when the loop's clock shows `when`."""
        handle = SimHandle(when, callback, args, context)
        self._timers_made += 1
        heappush(self._timers, (when, self._timers_made, handle))
        if self._timers[0][2] is handle:
            self._arm()
        return handle

    def call_now(self, callback: Callable[[Any], object], argument: Any = None) -> None:
        """Call `callback` at once if no other callback is waiting, else in the next turn. For events of sockets and threads."""
        if self._ready or self._paused or self._inside:
            self.call_soon(callback, argument)
        elif not self._closed:
            outer = _get_running_loop()  # an observer of the network calls this inside a step of another process
            self._inside = True
            _set_running_loop(self)
            try:
                callback(argument)
            except (Exception, SystemExit) as error:  # noqa: BLE001  # as asyncio does
                self._report(callback, error)
            finally:
                self._inside = False
                _set_running_loop(outer)

    def turn(self, _: None = None) -> None:
        """Run the timers that are due and everything that is ready."""
        if self._paused or self._closed:
            self._parked = True
            return
        ready, timers = self._ready, self._timers
        if timers:
            now = self.time() + RESOLUTION_S
            while timers and timers[0][0] <= now:
                ready.append(heappop(timers)[2])
        outer = _get_running_loop()
        self._inside = True
        _set_running_loop(self)
        try:
            for _number in range(len(ready)):
                handle = ready.popleft()
                if handle._cancelled:  # noqa: SLF001  # our own handle
                    continue
                callback = handle._callback  # noqa: SLF001  # same
                try:
                    handle._context.run(callback, *handle._args)  # noqa: SLF001  # same
                except (Exception, SystemExit) as error:  # noqa: BLE001  # as asyncio does
                    self._report(callback, error)
                if self.is_closed():  # the callback has killed this process
                    return
        finally:
            self._inside = False
            _set_running_loop(outer)
        if ready:
            self.scheduler.after(TURN_NS, self.turn)
        else:
            self._turn_due = False
        if self._armed_ns < 0:
            self._arm()

    def _report(self, callback: Any, error: BaseException) -> None:
        if isinstance(error, SystemExit):
            self.process.exit(error)
        else:
            self.call_exception_handler({"message": f"Exception in callback {callback}", "exception": error})

    # lifecycle of the process

    def pause(self) -> None:
        """Run nothing until `resume`."""
        self._paused = self._stopped = True

    def resume(self) -> None:
        """Continue. Timers that became due in the meantime run first."""
        self._stopped = False
        self._continue()

    def occupy(self, work_ns: int) -> None:
        """The current turn computes for `work_ns` more. The next turn waits for that."""
        now_ns = self.scheduler.now_ns
        if now_ns != self._work_began_ns and not self._busy:
            self._work_began_ns = self._work_ends_ns = now_ns
        self._work_ends_ns += work_ns
        if not self._busy and self._work_ends_ns - now_ns >= LONG_STEP_NS:
            self._paused = self._busy = True
            self.scheduler.at(self._work_ends_ns, self._work_ended)

    def _work_ended(self, _: None) -> None:
        if self._work_ends_ns > self.scheduler.now_ns:
            self.scheduler.at(self._work_ends_ns, self._work_ended)
        else:
            self._busy = False
            self._continue()

    def _continue(self) -> None:
        self._paused = self._stopped or self._busy
        if self._parked and not self._paused:
            self._parked = False
            self.scheduler.after(0, self.turn)

    def close(self) -> None:
        """Stop for good, because the process has ended. Not even a `finally` runs."""
        self._closed = True
        for task in self._tasks.values():
            coroutine: Any = task.get_coro()
            if inspect.iscoroutine(coroutine) and inspect.getcoroutinestate(coroutine) == inspect.CORO_CREATED:
                coroutine.close()  # it never began; Python would warn

    def free(self, first: Callable[[], object] = lambda: None) -> None:
        """End the coroutines that `close` left. Call this after the run, because their `finally` blocks run now."""
        _set_running_loop(self)  # without it, a `finally` would create tasks on the real loop
        try:
            first()
            while self._tasks:  # a `finally` may create another task
                coroutine: Any = self._tasks.popitem()[1].get_coro()
                for _ in range(10):  # `close` fails if the coroutine awaits in a `finally`, so try again
                    with suppress(BaseException):
                        coroutine.close()
                        break
        finally:
            _set_running_loop(None)
        self._ready.clear()
        self._timers.clear()

    def is_closed(self) -> bool:
        """Whether the process has ended."""
        return self._closed

    def is_running(self) -> bool:
        """Whether the loop can run callbacks."""
        return not self._closed

    @property
    def unfinished(self) -> bool:
        """Whether tasks were left when the process ended."""
        return bool(self._tasks)

    # futures and tasks

    def create_future(self) -> SimFuture[Any]:
        future: SimFuture[Any] = SimFuture(loop=self)
        self._numbers += 1
        future.number = self._numbers
        return future

    def create_task(self, coro: Generator[Any, None, T] | Coroutine[Any, Any, T], **options: Any) -> asyncio.Task[T]:
        """Run a coroutine as a task."""
        if self._task_factory is not None:
            made: asyncio.Task[T] = self._task_factory(self, coro, **options)
            return made
        self._numbers += 1
        number = self._numbers
        if not options.get("name"):
            options["name"] = f"Task-{number}"
        task: SimTask[T] = SimTask(number, coro, loop=self, **options)
        if not task.done():
            self._tasks[number] = task
            task.add_done_callback(lambda _: self._tasks.pop(number))
        return task

    def set_task_factory(self, factory: Any) -> None:
        """Let `factory(loop, coroutine)` make the tasks."""
        self._task_factory = factory

    def get_task_factory(self) -> Any:
        """The function that creates tasks, or None."""
        return self._task_factory

    # exceptions

    def set_exception_handler(self, handler: Any) -> None:
        """Call `handler(loop, context)` for exceptions that nobody caught."""
        self._exception_handler = handler

    def get_exception_handler(self) -> Any:
        """The handler that was set, or None."""
        return self._exception_handler

    def default_exception_handler(self, context: dict[str, Any]) -> None:
        """Write one line to the operator's log."""
        error = context.get("exception")
        self.process.report("error", f"{context['message']}: {error!r}" if error else context["message"])

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        """An exception that nobody caught."""
        if "never retrieved" in context["message"]:
            return  # it comes when Python frees the future, and that time is not deterministic
        if self._exception_handler is None:
            self.default_exception_handler(context)
        else:
            self._exception_handler(self, context)

    def get_debug(self) -> bool:
        """There is no debug mode."""
        return False

    def set_debug(self, enabled: bool) -> None:  # noqa: FBT001  # asyncio's signature
        """There is no debug mode."""

    # signals and threads

    def add_signal_handler(self, sig: int, callback: Callback, *args: Any) -> None:
        """Call `callback` when the process gets the signal."""
        self.signals[sig] = (callback, args)

    def remove_signal_handler(self, sig: int) -> bool:
        """Restore the default effect of the signal."""
        return self.signals.pop(sig, None) is not None

    def run_in_executor(self, executor: Any, func: Callable[..., T], *args: Any) -> asyncio.Future[T]:  # noqa: ARG002  # there are no threads
        """Call a function as in a thread. It takes as long as a sync of the machine's disk, and does not block the loop.

        A sync of many files takes several times as long. The page cache has the time of a read.
        """
        owner = getattr(func, "__self__", None)
        if isinstance(owner, ColdRead):
            return self._read_in_thread(owner)
        if isinstance(owner, Query):
            addresses: asyncio.Future[Any] = self._lookup_result()
            self._resolver.in_own_thread(owner, addresses)
            return addresses
        duration_ns = self.machine.schedule(owner, self.call_now) if isinstance(owner, Sync) else self.machine.sync_ns
        future: SimFuture[T] = self.create_future()

        def work(_: None) -> None:
            if future.cancelled():
                return
            try:
                result = func(*args)
            except Exception as error:  # noqa: BLE001  # it belongs to the caller
                future.set_exception(error)
            else:
                future.set_result(result)

        self.scheduler.after(duration_ns, lambda _: self.call_now(work))
        return future

    def _read_in_thread(self, read: ColdRead) -> asyncio.Future[Any]:
        cache, future = self.machine.disk.system.page_cache, self.create_future()
        assert cache is not None, "without it, no read needs a thread"
        taken_ns, ended_ns = cache.times_ns(read.extent.path)

        def take(_: None) -> None:
            if not self._closed:
                cache.run_in_thread(read.run)
                self.scheduler.after(ended_ns - taken_ns, lambda _: self.call_now(end))

        def end(_: None) -> None:
            if not future.cancelled():
                future.set_result(None)

        self.scheduler.after(taken_ns, take)
        return future

    def set_default_executor(self, executor: Any) -> None:
        """There are no threads."""

    async def shutdown_default_executor(self, timeout: float | None = None) -> None:  # noqa: ASYNC109  # asyncio's signature
        """There are no threads."""

    async def shutdown_asyncgens(self) -> None:
        """Abandoned generators end with the process."""

    # network

    async def getaddrinfo(self, host: Any, port: Any, **_: Any) -> list[Any]:
        """The names of machines are their addresses."""
        result = self._lookup_result()
        self._resolver.in_shared_thread(Query(host, port, {}), result)
        return await result

    def _lookup_result(self) -> asyncio.Future[list[Any]]:
        # It takes no number, because the numbers decide the order in sets, and with it the digests of saved plans.
        return SimFuture(loop=self)

    def _after_thread(self, milliseconds: int, callback: Callable[[None], None]) -> None:
        self.scheduler.after(milliseconds * MILLISECOND, lambda _: self.call_now(callback))

    async def getnameinfo(self, sockaddr: Any, flags: int = 0) -> tuple[str, str]:  # noqa: ARG002  # same
        """The names of machines are their addresses."""
        return sockaddr[0], str(sockaddr[1])

    def find(self, host: str | bytes | None) -> str:
        """The address of a host. Raises `socket.gaierror` if there is none."""
        name = host.decode() if isinstance(host, bytes) else host or ""
        if name in LOCAL_NAMES:
            return self.machine.host
        if name not in self.machine.site.machines and name not in self.machine.site.aliases:
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return name

    async def create_server(
        self,
        protocol_factory: Callable[[], asyncio.BaseProtocol],
        host: Any = None,
        port: int | None = None,
        *,
        ssl: Any = None,
        start_serving: bool = True,
        **_: Any,  # addresses, backlogs and socket options mean nothing here
    ) -> SimServer:
        """Accept connections on a port of this machine; the machine has one address, so `host` makes no difference."""
        if ssl:
            await self.start_tls()
        for name in host if isinstance(host, (list, tuple)) else [host]:
            self.find(name)
        server = SimServer(self, self.machine.free_port(port or 0), protocol_factory)
        if start_serving:
            await server.start_serving()
        return server

    async def create_connection(
        self,
        protocol_factory: Callable[[], asyncio.BaseProtocol],
        host: Any = None,
        port: int | None = None,
        *,
        ssl: Any = None,
        sock: Any = None,
        **_: Any,  # same
    ) -> tuple[SimTransport, asyncio.BaseProtocol]:
        """Connect to a port of a machine, or use the connection of `sock_connect`."""
        if ssl:
            await self.start_tls()
        transport = await self._open(host, port or 0) if sock is None else self._connected.pop(sock)
        protocol = protocol_factory()
        transport.begin(protocol)
        return transport, protocol

    async def start_tls(self, *_: Any, **__: Any) -> NoReturn:
        """Raise an error: the simulated network has no TLS."""
        raise OSError(errno.EPROTONOSUPPORT, "the simulated network has no TLS")

    async def sock_connect(self, sock: Any, address: Any) -> None:
        """Open a simulated connection for a real socket, which itself is never connected. aiohttp calls this."""
        self._connected[sock] = await self._open(*address[:2])

    async def _open(self, host: Any, port: int) -> SimTransport:
        opened = self.create_future()
        transport = self.connect(host, port, opened)
        try:
            await opened
        except asyncio.CancelledError:
            transport.abort()
            raise
        return transport

    def connect(self, host: Any, port: int, opened: asyncio.Future[None]) -> SimTransport:
        """Begin a connection. `opened` is done when it is usable or refused. Then call `SimTransport.begin` with the protocol."""
        name, site = self.find(host), self.machine.site
        if site.aliases:
            alias = LOCAL if name == self.machine.host and port not in self.machine.ports else name
            name, port = site.aliases.get(alias, {}).get(port) or site.aliases.get(name, {}).get(port) or (name, port)
            if name not in site.machines:  # another port of an alias: the machine refuses the connection
                name, port = next(iter(site.aliases[name].values()))[0], 0
        transport = SimTransport(self, (self.machine.host, self.machine.free_port(0)), (name, port))
        transport.opening = opened
        transport.attach(site.network.connect(transport, Port(site.machines[name], port)))
        return transport
