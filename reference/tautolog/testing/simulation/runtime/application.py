"""The process of a user's program, with threads, and with its own modules, environment and signal handlers.

The program begins in the main thread, which also runs the callbacks of the process's loop. So a coroutine can block, as in a real
process: its loop stands still meanwhile, and the other threads go on.
"""

from __future__ import annotations

import asyncio
import inspect
import os
import sys
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any, Final, Protocol

import attrs

from tautolog.sim.loop import SimLoop
from tautolog.sim.machine import Machine, Tenant
from tautolog.sim.process import State
from tautolog.sim.scheduler import SECOND
from tautolog.testing.simulation.runtime.modules import Modules, Start
from tautolog.testing.simulation.runtime.private import Private
from tautolog.testing.simulation.runtime.program import RESTART_MS, ProgramProcess
from tautolog.testing.simulation.runtime.stdlib.files import OpenFiles
from tautolog.testing.simulation.runtime.stdlib.locks import release_at_end
from tautolog.testing.simulation.runtime.stdlib.logs import keep_handlers
from tautolog.testing.simulation.runtime.stdlib.machine import follow_time_zone
from tautolog.testing.simulation.runtime.stdlib.signals import Handlers
from tautolog.testing.simulation.runtime.stdlib.state import Methods, keep_standard_state
from tautolog.testing.simulation.runtime.stdlib.threads import Exit
from tautolog.testing.simulation.runtime.threads import Threads, running, without_running_loop
from tautolog.testing.simulation.runtime.unsupported import place_of_error

STOP_SECONDS: Final = 30
"""A program that must start again is killed if it has not stopped after this time, as in Kubernetes."""
QUICK_IMPORTS: Final = 2000
"""A program that keeps failing starts again later and later once it has imported so many modules, as in Kubernetes.

Each import takes real time and memory. Without this, a test with a broken service would run out of them before it shows the error.
"""
LONGEST_RESTART_MS: Final = 60_000
_NO_LOOP: Final = ("no running event loop", "no current event loop", "within an async function")
"""Parts of the errors that asyncio and aiokafka raise when they are used outside of a coroutine."""


class ThreadedLoop(SimLoop):
    """The loop of a process's main thread. Sockets and timers of blocked threads use a second loop, which never blocks."""

    def __init__(self, machine: Machine, process: Tenant) -> None:
        super().__init__(machine, process)
        self.background = SimLoop(machine, process)  # type: ignore[abstract]  # asyncio's own methods refuse what it does not support
        self.background.transports = self.transports
        self.threads = Threads(self.background)
        self._has_missed_turn = False
        self._executor: ThreadPoolExecutor | None = None

    def _in_main_thread(self, callback: Callable[[], object]) -> None:
        def job() -> None:
            callback()
            if self._has_missed_turn:
                self._has_missed_turn = False
                self.scheduler.after(0, self.turn)

        self.threads.run_in_main(job)

    def turn(self, _: None = None) -> None:
        """Run what is ready. If a callback is blocking the main thread, do it afterwards."""
        if self.threads.main.job is not None:
            self._has_missed_turn = True
        else:
            self._in_main_thread(super().turn)

    def call_now(self, callback: Callable[[Any], object], argument: Any = None) -> None:
        """Call `callback` at once if the main thread is free, else in the next turn."""
        if self.threads.main.job is not None or running.thread is not None:
            self.call_soon(callback, argument)
        else:
            self._in_main_thread(partial(super().call_now, callback, argument))

    def clock_changed(self) -> None:
        """Schedule the next timers again."""
        super().clock_changed()
        self.background.clock_changed()

    def pause(self) -> None:
        """Run no thread until `resume`."""
        super().pause()
        self.background.pause()

    def resume(self) -> None:
        super().resume()
        self.background.resume()

    def close(self) -> None:
        """Stop for good, and release what the process has held."""
        super().close()
        self.background.close()
        self.threads.end()

    def run_in_executor(self, executor: Any, func: Callable[..., Any], *args: Any) -> asyncio.Future[Any]:  # type: ignore[override]  # any arguments
        if executor is None:
            executor = self._executor = self._executor or ThreadPoolExecutor(thread_name_prefix="asyncio")
        return asyncio.wrap_future(executor.submit(func, *args), loop=self)

    def set_default_executor(self, executor: Any) -> None:
        """Use these threads for `asyncio.to_thread`."""
        self._executor = executor


class Guest(Protocol):
    """The objects of the test in one start of a host."""

    def enter(self) -> None:
        """The modules of the start are in place."""

    def leave(self) -> None:
        """The turn of the start ends. Its modules are still in place."""


@attrs.frozen
class Launch:
    """How each run of a program begins."""

    main: Callable[[], Any]
    """A plain function, or one that returns a coroutine."""
    modules: Modules | None = None
    """Without them, the program has the modules and the environment of the test."""
    argv: Sequence[str] = ()
    environment: Mapping[str, str] = attrs.field(factory=dict)
    directory: str = "."
    on_effect: Callable[[str], None] | None = None
    guest: Callable[[Start], Guest] | None = None
    before_turn: Callable[[], None] = lambda: None
    """Called while the test's modules are still in place, whenever a thread of the program is about to run."""


class _Globals:
    """What Python keeps once for each real process. It is exchanged whenever a thread of another process runs."""

    def __init__(self, launch: Launch, modules: Modules, threads: Threads) -> None:
        self._launch = launch
        self._modules = modules
        self._threads = threads
        self._private = threads.private = Private()
        self._methods = Methods(self._private, modules)
        self._start: Start | None = None
        self._guest: Guest | None = None

    @property
    def imported(self) -> int:
        return 0 if self._start is None else self._start.imported

    def enter(self) -> None:
        self._launch.before_turn()
        if self._start is None:
            self._begin()
        else:
            self._private.exchange()
            self._modules.current = self._start
        follow_time_zone()
        if self._guest is not None:
            self._guest.enter()

    def leave(self) -> None:
        if self._guest is not None:
            self._guest.leave()
        self._methods.keep_changes()
        self._private.exchange()
        self._modules.current = None
        follow_time_zone()

    def _begin(self) -> None:
        launch, private = self._launch, self._private
        keep_standard_state(private)
        keep_handlers(private)
        environment = {os.fsencode(name): os.fsencode(value) for name, value in launch.environment.items()}
        for names, name, value in (vars(sys), "argv", list(launch.argv)), (vars(os.environ), "_data", environment):
            private.keep(names, name)
            names[name] = value
        private.keep_setting(os.getcwd, os.chdir)
        os.chdir(launch.directory)
        self._start = self._modules.begin(private)
        self._start.before_import, self._start.on_end = self._methods.watch, self._methods.end
        self._threads.on_end.append(partial(self._modules.end, self._start))
        if launch.guest is not None:
            self._guest = launch.guest(self._start)


class Application(ProgramProcess):
    """A user's program in a simulated test. It needs the replacements in `stdlib/` to block."""

    loop: ThreadedLoop

    def __init__(self, machine: Machine, name: str, launch: Launch) -> None:
        super().__init__(machine, name, self._run)
        self._launch = launch
        self._needs_loop = False
        self._globals: _Globals | None = None
        self._began_ns = self._failed_imports = 0
        self._delay_ms = RESTART_MS
        self._kept: list[object] = []
        """The memory of earlier runs. Python would call each `__del__` when it frees them."""

    def _new_loop(self) -> ThreadedLoop:
        loop, launch = ThreadedLoop(self.machine, self), self._launch  # type: ignore[abstract]  # as above
        self._kept += [loop, self.main]
        release_at_end(loop.threads)
        loop.threads.on_effect = launch.on_effect
        if launch.modules is not None:
            self._began_ns = self.site.now_ns
            own = self._globals = _Globals(launch, launch.modules, loop.threads)
            loop.threads.on_enter, loop.threads.on_leave = own.enter, own.leave
        return loop

    async def _run(self) -> Any:
        try:
            result = self._launch.main() if self._needs_loop else self._call_plain()
            return await result if inspect.isawaitable(result) else result
        except KeyboardInterrupt:
            raise SystemExit(130) from None

    def _call_plain(self) -> Any:
        """Call the program outside of the loop. Only the call can show that it needs one: `lambda: run(AIOKafkaConsumer())`."""
        began_ns = self.site.now_ns
        try:
            with without_running_loop():
                result = self._launch.main()
            if not asyncio.isfuture(result) or result.get_loop() is self.loop:
                return result
        except RuntimeError as error:
            if self.site.now_ns != began_ns or not any(text in str(error) for text in _NO_LOOP):
                raise
        self._needs_loop = True
        return self._launch.main()

    def start(self) -> None:
        """Start the program. If it is still stopping, it gets `STOP_SECONDS` for that."""
        super().start()
        if self.awaits_start:
            self.site.scheduler.after(STOP_SECONDS * SECOND, self._end_stop, self.runs)

    def _restart_ms(self) -> int:
        if self._globals is None or self.site.now_ns - self._began_ns > STOP_SECONDS * SECOND:
            self._failed_imports, self._delay_ms = 0, RESTART_MS
        else:
            self._failed_imports += self._globals.imported
            if self._failed_imports > QUICK_IMPORTS:
                self._delay_ms = min(2 * self._delay_ms, LONGEST_RESTART_MS)
        return self._delay_ms

    def _end_stop(self, run: int) -> None:
        if run == self.runs and self.awaits_start:
            self.site.on_report(self.name, "warning", f"is killed, because it did not stop within {STOP_SECONDS} s")
            self.kill()
            self.start()

    def ports(self) -> list[int]:
        loops = self.loop, self.loop.background
        return [number for number, server in self.machine.ports.items() if server.get_loop() in loops]

    def _describe(self, error: BaseException) -> str:
        line = place_of_error(error) if self._launch.modules is not None else ""
        return f"{super()._describe(error)}, in {line}" if line else super()._describe(error)

    def _deliver(self, number: int) -> None:
        threads = self.loop.threads
        if number in self.loop.signals or not threads.part(Handlers).deliver(number):
            super()._deliver(number)
        else:
            self.loop.call_soon(threads.main.handle_signals)  # in case the main thread is idle in its loop

    def signal_itself(self, number: int) -> None:
        """The program has sent a signal to itself. Nobody has asked it to stop, so it starts again if that kills it."""
        run = self.runs
        self._deliver(number)
        if self.state is State.DOWN:
            self._ended_at_once(run, 128 + number)

    def end_at_once(self, code: int) -> None:
        """The program has called `os._exit`."""
        self.kill()
        self._ended_at_once(self.runs, code)

    def _ended_at_once(self, run: int, code: int) -> None:
        self.exited = SystemExit(code)
        self.site.scheduler.after(0, lambda _: self._ended(self.main) if self.main and run == self.runs else None)

    def _returned(self, run: int) -> None:
        """The program has ended. The process ends after its other threads."""
        if run != self.runs or self.state is State.DOWN:
            return
        end = partial(self._end_normally, run)
        if self.loop.threads.part(Exit).has_work:
            self.loop.create_task(self._exit()).add_done_callback(lambda _: self.site.scheduler.after(0, end))
        else:
            end()

    async def _exit(self) -> None:
        """Cancel the remaining tasks as `asyncio.run` does, because the threads of older anyio end with them."""
        others = sorted(asyncio.all_tasks() - {asyncio.current_task()}, key=hash)
        for task in others:
            task.cancel()
        await asyncio.gather(*others, return_exceptions=True)
        await asyncio.sleep(0)
        with without_running_loop():
            self.loop.threads.part(Exit).run()

    def _end_normally(self, run: int, _: None = None) -> None:
        if run == self.runs and self.state is not State.DOWN:
            self.loop.threads.part(OpenFiles).flush()
            super()._returned(run)
