"""Workers beside a Kafka whose logs the test reads, so it can check each transaction and each commit when it happens.

The faults are aimed: a worker ends, or Kafka fails, at the moment at which a topic has new records.
"""

from __future__ import annotations

import asyncio
import gc
import logging
import signal
import sqlite3
import sys
import tempfile
import traceback
import warnings
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from importlib import import_module
from types import ModuleType
from typing import Any, Final

from support.worker_world import model_store
from support.worker_world.kafka import GROUP, PARTITIONS
from support.worker_world.model_kafka import ModelKafka
from support.worker_world.served import ServedKafka
from tautolog.protocol.records.record import Record
from tautolog.sim.scheduler import EPOCH_WALL_MS
from tautolog.testing.simulation.runtime.pinning import pinned
from tautolog.testing.simulation.runtime.program import ProgramProcess
from tautolog.worker import Worker
from tautolog.worker.errors import first_of
from tautolog.worker.store.sqlite.store import SqliteStore

SOURCE: Final = "orders"
DEAD, WAIT, DUE = f"{SOURCE}.dead", f"{SOURCE}.wait.{GROUP}", f"{SOURCE}.due.{GROUP}"
DELIVER_AT: Final = "tautolog.deliver_at"
PATIENCE_MS: Final = 90_000
_SESSION_MS: Final = 1500
_LOOK_MS: Final = 100
_LONGEST_VALUE: Final = 300

Headers = list[tuple[str, bytes | None]]


class _BrokenRuleError(AssertionError):
    """A rule of the test does not hold."""


def named(variant):
    """The id of a variant in the name of a test."""
    return "-".join(map(named, variant)) or "no fault" if isinstance(variant, tuple) else str(variant)


class Scenario(ABC):
    """A subclass has `worker`, `script` and `look`. `sent` has the records of `SOURCE` by their numbers, each with its partition."""

    has_faults: bool

    def __init__(self, draws, variant, kafka):
        self.draws = draws
        self.variant = variant
        self.kafka = kafka(draws.noise.below(1 << 30))
        self.world = self.kafka.world
        self.hosts: list[ProgramProcess] = []
        self.sent: dict[int, tuple[int, Record]] = {}
        self.ahead_ms = 0
        """How far the clocks of the workers are ahead."""
        self.store = "memory"
        """The store of the workers: "memory" for each alone, "model", "sqlite" or "redis"."""
        self.settings: dict[str, Any] = {
            "bootstrap": self.kafka.bootstrap,
            "stop_seconds": 1,
            # Without a client id, aiokafka numbers its producers across all runs of this process.
            "kafka": {"session_timeout_ms": _SESSION_MS, "client_id": "worker", "heartbeat_interval_ms": 500},
        }
        self._resources = ExitStack()
        self._joined = 0
        self._errors: list[BaseException] = []

    def worker(self) -> Worker:
        """Create the worker for one start of a host. A subclass adds its handlers."""
        return Worker(GROUP, **self.settings)

    @abstractmethod
    def script(self) -> None:
        """Take the steps."""

    def look(self) -> None:  # noqa: B027  # some tests check only in their script
        """Check the committed records. No transaction is between its markers now."""

    @classmethod
    def check(cls, draws, variant, kafka=ModelKafka):
        """Run one example, and free its workers. With `ServedKafka`, aiokafka and a simulated broker take the place of the model."""
        failure = None
        with _quiet():
            try:
                cls(draws, variant, kafka).run()
            except Exception as error:  # noqa: BLE001  # its traceback would keep the killed workers
                failure = str(error) if type(error) is _BrokenRuleError else "".join(traceback.format_exception(error))
        if failure is not None:
            raise AssertionError(failure)

    def run(self) -> None:
        """Run the script in a world of its own."""
        with self._resources as resources:
            self.settings["store"] = self._provide_store(resources)
            with self.kafka.running(), pinned(self.world):
                if self.store == "redis":
                    self.world.processes["redis"].start()
                self.kafka.create(SOURCE)
                self.script()
                self._look()

    def shorten(self, module: ModuleType, **limits: float) -> None:
        """In `script`: give constants of the worker small values, so that a few messages or seconds reach them."""
        for name, value in limits.items():
            self._resources.callback(setattr, module, name, getattr(module, name))
            setattr(module, name, value)

    def _provide_store(self, resources: ExitStack) -> str:
        if self.store == "sqlite":
            resources.callback(self._close_files)
            return f"sqlite:///{resources.enter_context(tempfile.TemporaryDirectory())}/store.db"
        if self.store == "redis":
            redis = import_module("tautolog.testing.simulation.runtime.redis")  # before the clocks are pinned
            self.world.add(
                ProgramProcess(self.world.machine("redis"), "redis", redis.RedisServer(keeps_data=True).serve)
            )
            return f"redis://redis:{redis.PORT}/0"
        return model_store.URL if self.store == "model" else "memory:"

    def _close_files(self) -> None:
        """Release the locks of SQLite, as the kernel does for a process that has ended."""
        for one in self.kafka.stores if isinstance(self.kafka, ModelKafka) else ():
            if isinstance(one, SqliteStore):
                for name in ("_connection", "_reports"):
                    with suppress(AttributeError, sqlite3.Error):  # it is not open
                        getattr(one, name).close()

    @property
    def model(self) -> ModelKafka:
        """The Kafka of a test that runs only on the model."""
        assert isinstance(self.kafka, ModelKafka)
        return self.kafka

    # results

    def broken(self, text: str) -> None:
        """Report a broken guarantee at the next look. In a handler, an exception would only be a failed run."""
        self._errors.append(_BrokenRuleError(text))

    def expect(self, what: str, found: object, expected: object) -> None:
        """Report a result that differs from the one that the test has computed."""
        if found != expected:
            self.broken(f"{what} is {repr(found)[:_LONGEST_VALUE]}, and not {repr(expected)[:_LONGEST_VALUE]}")

    def expect_closed_clients(self) -> None:
        """In a program that has ended its work: report the producers and connections that it has left open."""
        clients = self.kafka.cluster.clients if isinstance(self.kafka, ModelKafka) else {}
        left = [type(one).__name__ for one, loop in clients.items() if loop is asyncio.get_running_loop()]
        self.expect("the list of the clients that are not closed", left, [])

    def _look(self) -> None:
        if not self._errors and self.kafka.follow():
            self.look()
        if self._errors:
            raise self._errors[0]

    # time

    @property
    def wall_ms(self) -> int:
        """The time of day of the workers."""
        return EPOCH_WALL_MS + self.world.now_ms + self.ahead_ms

    def pass_time(self, duration_ms: int) -> None:
        """Run, and look from time to time."""
        if duration_ms:
            self.draws.step(f"{duration_ms} ms pass")
        self._run_for(duration_ms)

    def _run_for(self, duration_ms: int) -> None:
        end_ms = self.world.now_ms + duration_ms
        while self.world.now_ms < end_ms:
            self.world.run_for(min(_LOOK_MS, end_ms - self.world.now_ms))
            self._look()

    def wait(self, unfinished: Callable[[], Sequence[str]], within_ms: int) -> None:
        """Run until nothing is `unfinished`. After faults it may take `PATIENCE_MS`."""
        limit_ms = PATIENCE_MS if self.has_faults else within_ms
        end_ms = self.world.now_ms + limit_ms
        while left := unfinished():
            if self.world.now_ms >= end_ms:
                self.broken(f"{left[0]}, {'long after the last fault' if self.has_faults else f'after {limit_ms} ms'}")
            self._run_for(_LOOK_MS)

    def set_clocks_ahead(self, by_ms: int) -> None:
        """Let the time of day of all workers jump."""
        self.draws.step(f"the clocks of the workers jump by {by_ms} ms")
        self.ahead_ms += by_ms
        for host in self.hosts:
            host.machine.clock.step(by_ms)

    # messages

    def send(self, partition: int, key: bytes | None, headers: Headers, padding: int = 0) -> int:
        """Produce a record whose value is its number, and return that."""
        return self.produce(partition, Record(0, self.wall_ms, key, b"%d" % len(self.sent) + b" " * padding, headers))

    def produce(self, partition: int, record: Record) -> int:
        """Produce any record, and return its number."""
        self.draws.step(f"message {len(self.sent)} goes to partition {partition}, {_described(record)}")
        while (offset := self.kafka.produce(SOURCE, partition, record)) is None:
            self._run_for(_LOOK_MS)
        self.sent[len(self.sent)] = partition, record._replace(offset=offset)
        return len(self.sent) - 1

    def finished(self) -> list[int]:
        """The numbers of the sent records whose offsets are committed."""
        offsets = [self.kafka.committed(SOURCE, partition) for partition in range(PARTITIONS)]
        return [number for number, (partition, record) in self.sent.items() if record.offset < offsets[partition]]

    def uncommitted(self) -> list[str]:
        """For `wait`: the other ones."""
        return [
            f"the offset of message {one} is not committed" for one in sorted(self.sent.keys() - {*self.finished()})
        ]

    # the workers

    def start(self, host: ProgramProcess | None = None) -> None:
        """Start one more host, or this one again, and wait until it has joined the group."""
        name, joined = f"worker-{len(self.hosts) + 1}", self._joined
        if host is None:
            self.hosts.append(host := ProgramProcess(self.world.machine(name), name, self._work))
            self.world.add(host)
        options = {
            key: value for key, value in self.settings.items() if type(value) in {int, float} or key == "guarantee"
        }
        self.draws.step(f"{host.name} starts with the store {self.store!r} and {options}")
        host.start()
        self.wait(lambda: ["a worker has not joined its group"] * (self._joined == joined), 10_000)

    def stop(self, host: ProgramProcess) -> None:
        """Stop a host cleanly, and wait until it has ended."""
        self.draws.step(f"{host.name} stops")
        host.signal(signal.SIGTERM)
        self.wait(lambda: ["a worker has not stopped"] * host.is_alive, 10_000)

    def run_program(self, main: Callable[[], Awaitable[None]], within_ms: int) -> None:
        """Run a program that is no worker to its end, or to the first broken guarantee."""
        self.hosts.append(
            host := ProgramProcess(self.world.machine("program"), "program", partial(self._guarded, main))
        )
        self.world.add(host)
        host.start()
        if not self.world.run_for(within_ms, lambda: bool(self._errors) or not host.is_alive):
            self.broken(f"a call has not returned after {within_ms} ms")
        self._look()

    async def _work(self) -> None:
        def ready(_line: str) -> None:
            self._joined += 1

        async def main() -> None:
            worker = self.worker()
            # A worker leaves SIGTERM alone if the real process handles it, as `tautolog simulate` does, or in another thread.
            asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, worker.stop)
            await worker.run(ready)
            self.expect_closed_clients()

        await self._guarded(main)

    async def _guarded(self, main: Callable[[], Awaitable[None]]) -> None:
        try:
            await main()
        except Exception as error:  # noqa: BLE001  # its host would start it again, and hide the error
            self._errors.append(first_of(error))

    def strike(self, topics: Sequence[str], faults: Sequence[str] = ("kill", "kill", "pause", "stop", "kafka")) -> None:
        """Let one of the `faults` happen right after the next write to one of these topics. The model fails before it."""
        draws, host, how = self.draws, self.draws.pick(self.hosts), self.draws.pick(faults)
        subject = {"kafka": "Kafka fails", "store": "the store fails"}.get(how, f"{how} {host.name}")
        draws.step(f"{subject}, at the next write to {' or '.join(topics)}")
        if how != "kafka" or isinstance(self.kafka, ServedKafka):
            written = self.kafka.written(topics)
            self.world.run_for(800, lambda: self.kafka.written(topics) > written)
            self.world.run_for(draws.pick([0, 0, 1, 4]))
        if how == "kafka":
            self.kafka.disturb(draws, topics)
        elif how == "store":
            self.model.disturb_store(draws)
        elif how == "pause":  # longer than its session, so it wakes up as a zombie
            host.pause()
            self.kafka.silence(host.name)
            self.pass_time(2 * _SESSION_MS)
            host.resume()
        else:
            host.signal(signal.SIGKILL if how == "kill" else signal.SIGTERM)
            if not host.is_alive:
                self._close_files()
            host.start()


@contextmanager
def _quiet() -> Iterator[None]:
    """Workers log each fault, and a killed one complains when Python frees it."""
    level, hook = logging.root.manager.disable, sys.unraisablehook
    logging.disable()
    gc.set_debug(0)  # `drawn` would keep all garbage, to look for the cycles of a broker
    sys.unraisablehook = lambda _: None
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")
        try:
            yield
        finally:
            while gc.collect():  # a closed coroutine frees more objects
                pass
            sys.unraisablehook = hook
            logging.disable(level)


def _described(record: Record) -> str:
    def text(data: bytes | None) -> str:
        return "null" if data is None else f"{len(data)} bytes" if len(data) > 40 else repr(data)[1:]

    headers = "".join(f", header {name} = {text(value)}" for name, value in record.headers)
    return f"key {text(record.key)}, value {text(record.value)}{headers}"
