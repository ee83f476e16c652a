"""A Kafka for tests: real broker processes that a test can kill, pause, cut off and slow down.

This module runs in the process of the tests, so it imports no broker. `tautolog.local.supervisor` runs the brokers.
"""

from __future__ import annotations

import os
import tempfile
import warnings
from collections.abc import Iterable, Mapping, Sequence
from itertools import count
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, Self

from tautolog.history.clients import History
from tautolog.local.supervised import Supervised
from tautolog.protocol.topic_partition import TopicPartition
from tautolog.testing import recording
from tautolog.testing.application.check import NotProcessed
from tautolog.testing.application.comparison import Id
from tautolog.testing.application.places import Results
from tautolog.testing.application.program import Command, Program
from tautolog.testing.application.real import Watcher, add_lines
from tautolog.testing.last_read import Record, read_all

if TYPE_CHECKING:
    from tautolog.testing.schema_registry.served import ServedRegistry

LOG_LINES: Final = 50
"""How many lines of the log the report of a failed test has."""


class Brokers:
    """One or more brokers of a cluster. Each method acts on all of them, and returns when it is done."""

    def __init__(self, kafka: Kafka, numbers: Sequence[int]) -> None:
        self._kafka = kafka
        self.numbers = list(numbers)

    def __repr__(self) -> str:
        return f"<broker {', '.join(map(str, self.numbers))}>"

    def kill(self) -> None:
        """End the process with kill -9. `restart` starts it again."""
        self._fault("kill")

    def restart(self) -> None:
        """Stop the process if it runs, and start it again on the same data. This ends every other fault."""
        self._fault("restart")

    def pause(self) -> None:
        """Freeze the process, as a long pause of a virtual machine does. Connections stay open, and nothing responds."""
        self._fault("pause")

    def cut_off(self) -> None:
        """Lose all packets between the broker and its clients. The other brokers still reach it, so it stays the leader."""
        self._fault("cut_off")

    def slow_down(self, seconds: float = 0.2) -> None:
        """Delay each request and each response."""
        self._fault("slow_down", seconds)

    def fill_disk(self) -> None:
        """Let every write to the disk fail, as a full disk does. After `restart`, there is space again."""
        self._fault("fill_disk")

    def resume(self) -> None:
        """End `pause`, `cut_off` and `slow_down`."""
        self._fault("resume")

    def _fault(self, command: str, *arguments: object) -> None:
        __tracebackhide__ = True
        self._kafka.carry_out(command, self.numbers, *arguments)


class Kafka(Brokers):
    """A running Kafka. `bootstrap` is the value for `bootstrap.servers`.

    The fixtures `kafka` and `kafka_cluster` start one. In other places, use it with `with`.

    Args:
        brokers: how many brokers the cluster has.
        partitions: how many partitions a new topic has.
        config: broker configs, by their names in Kafka. One without an effect causes a warning.
        port: the port of the first broker; the others get the next ones. By default, the ports are free ones.
        folder: where the log is written. By default, it is deleted in the end.

    """

    def __init__(
        self,
        brokers: int = 1,
        *,
        partitions: int = 1,
        config: Mapping[str, object] | None = None,
        folder: Path | None = None,
        port: int | None = None,
    ) -> None:
        super().__init__(self, range(1, brokers + 1))
        self.brokers = [Brokers(self, [number]) for number in self.numbers]
        self.bootstrap = ""
        self.port = _checked_port(port, brokers)
        self._settings = settings(partitions, config or {})
        self._older_clients: set[int] = set()
        """The clients that cannot be recorded, but are older than these brokers, and so cannot know their addresses."""
        self._faulty = False
        """Whether the next test needs new brokers: a fault has struck these, or a client of the last test still uses them."""
        self._struck: list[tuple[str, list[int]]] = []
        """The faults since the test began, for brokers that several tests use one after the other."""
        self._earlier_history: History | None = None
        self._temporary = tempfile.TemporaryDirectory(prefix="tautolog-") if folder is None else None
        self._folder = Path(self._temporary.name) if self._temporary else folder or Path()
        self._supervisor = Supervised(self._folder)
        self._ask = self._supervisor.ask
        self._log = self._supervisor.log
        self._log_begin = 0
        self._registry: ServedRegistry | None = None
        self._topics: dict[str, str] = {}
        self._created_with: dict[str, dict[str, str]] = {}
        self._numbers = count(1)
        self._history: History | None = None
        self.programs: list[Program] = []
        self._earlier_programs = 0
        self._program_numbers = count(1)
        self._lasting_folder = folder

    def __enter__(self) -> Self:
        """Start the brokers, and wait until they are ready."""
        __tracebackhide__ = True
        recording.prepare()
        self._supervisor.start()
        try:
            self._start()
        except BaseException:
            self.stop()
            raise
        return self

    def __exit__(self, *error: object) -> None:
        self.stop()

    def stop(self) -> None:
        """End the brokers, and delete their data."""
        self._supervisor.stop()
        self._close_registry()
        if self._temporary is not None:
            self._temporary.cleanup()

    def _start(self) -> None:
        """Start brokers without data. They replace those that run."""
        __tracebackhide__ = True
        self._faulty = True
        self._older_clients = set() if self.port else set(recording.unrecorded())
        self.bootstrap = self._ask("start", len(self.numbers), self._settings, self.port)
        self._warn_of_configs()
        self._faulty = False

    def _warn_of_configs(self) -> None:
        for notice in self._ask("take_notices"):
            warnings.warn(notice, stacklevel=3)

    def topic(
        self,
        name: str,
        partitions: int | None = None,
        config: Mapping[str, object] | None = None,
        *,
        exact: bool = False,
    ) -> str:
        """Return the real name of this test's own topic `name`. The first call creates the topic; `config` has its configs.

        The real name ends in a number, so that a client that an earlier test has left running cannot write to it. With `exact`,
        it is `name` itself, for an application that has the name in its code.
        """
        __tracebackhide__ = True
        if name not in self._topics:
            real = name if exact else f"{name}-{next(self._numbers)}"
            self._ask("create_topic", real, -1 if partitions is None else partitions, as_text(config or {}))
            self._topics[name], self._created_with[name] = real, as_text(config or {})
            self._warn_of_configs()
        elif not as_text(config or {}).items() <= self._created_with[name].items() or (
            partitions is not None and partitions != self._ask("partitions", self._topics[name])
        ):
            raise ValueError(f"topic {name} exists with other settings: give partitions and config in the first call")
        if exact and self._topics[name] != name:
            raise ValueError(f"topic {name} was created as {self._topics[name]}: give exact=True in the first call")
        return self._topics[name]

    def schema_registry(self, *, compatibility: str | None = None, port: int | None = None) -> ServedRegistry:
        """Return a `SchemaRegistry` that lasts as long as the topics. The first call starts it.

        The programs that `run` starts afterwards have its address in `SCHEMA_REGISTRY_URL`.

        Args:
            compatibility: with `NONE`, it accepts a new version of a subject from a client. It cannot check the other levels.
            port: by default, a free one.

        """
        __tracebackhide__ = True
        from tautolog.testing.schema_registry.served import ServedRegistry  # noqa: PLC0415  # few tests need it

        if self._registry is None:
            self._registry = ServedRegistry(compatibility, _checked_port(port, 1))
        elif compatibility is not None or port is not None:
            raise ValueError("the schema registry runs: give compatibility and port only in the first call")
        return self._registry

    def leader(self, topic: str, partition: int = 0) -> Brokers:
        """Return the broker that leads a partition now. After a fault, wait until there is a new leader."""
        leader: int = self._ask("leader", self.real_name(topic), partition)
        return self.brokers[leader - 1]

    def records(self, topic: str, isolation_level: str = "read_uncommitted") -> list[Record]:
        """Read all records of a topic. Each has a `key`, a `value`, `headers`, its `partition` and its `offset`.

        A topic that does not exist has none, and is not created. `read_committed` leaves out aborted transactions, and stops at
        the first open one.
        """
        __tracebackhide__ = True
        if isolation_level not in {"read_uncommitted", "read_committed"}:
            raise ValueError(f"isolation_level={isolation_level!r}: choose 'read_uncommitted' or 'read_committed'")
        real = self.real_name(topic)
        partitions = [(real, number) for number in range(self._ask("partitions", real))]
        return read_all(self._ask, partitions, committed=isolation_level == "read_committed")

    def assert_processed(
        self,
        topic: str,
        results: Results,
        *,
        id: Id = None,  # noqa: A002  # the word that users look for
        allow: str | Iterable[str] = (),
        timeout: float = 30,
    ) -> None:
        """Wait until the application is done with a topic, and assert that it has processed each record once, in order for each key.

        Records of aborted and open transactions do not count. A failure names the record, and tells who got it and who committed it.

        Args:
            topic: the topic that the application reads.
            results: a function that returns the ids of the processed records, in the order of processing; or the `Path` of a file
                with one in each line. Ids are compared as text. Records of another topic may stand for their ids.
            id: the field of a record's JSON value that has its id, or a function that returns the id of a record. By default, the
                id is the whole value. A record whose id is None need not be processed.
            allow: what is not checked: some of `loss`, `duplicates` and `reordering`.
            timeout: how many seconds the application may need from one result to the next.

        """
        __tracebackhide__ = True
        watcher = Watcher(self._ask, self.real_name(topic), results, id, allow, timeout)
        try:
            while not watcher.look(lambda: self.records(topic, "read_committed")):
                for program in self.programs:
                    program.require_working()
                watcher.wait()
        except NotProcessed as error:
            add_lines(error, self._lasting_folder)
            raise

    def run(
        self,
        command: Command,
        *,
        env: Mapping[str, object] | None = None,
        cwd: str | os.PathLike[str] | None = None,
        instances: int = 1,
        dependencies: Mapping[str, str] | None = None,
    ) -> Program:
        """Start a program, and start it again whenever it ends, until the end of the test. A failed test shows its output.

        Args:
            command: a list of words, or a line for the shell.
            env: more environment variables. `KAFKA_BOOTSTRAP_SERVERS` has the address of Kafka, and `TAUTOLOG_INSTANCE` the
                number of the instance.
            cwd: its working directory.
            instances: how many copies run side by side.
            dependencies: the `HOST:PORT` of each other server of the program, by a name such as `db`. The program gets a proxy,
                at which faults can strike. Its address is in `DB_ADDRESS`, `DB_HOST` and `DB_PORT`, and replaces `{db}` and the
                real address in the command and in the environment.

        """
        __tracebackhide__ = True
        if self._registry is not None:
            env = {**self._registry.environment, **(env or {})}
        log = self._folder.absolute() / f"program-{next(self._program_numbers)}.log"
        self.programs.append(
            Program(self, self._ask, log, self._lasting_folder, command, env or {}, cwd, instances, dependencies)
        )
        return self.programs[-1]

    def history(self) -> History:
        """Begin to record what the Kafka clients of this process send and get. `assert_holds` checks it."""
        if self._history is None:
            recording.install()
            path = self._folder / f"history-{next(self._numbers)}.jsonl"
            self._history = History(path, self.bootstrap.split(","), self._read_all, unrecorded=self._unrecorded)
            recording.histories.add(self._history)
        return self._history

    def _unrecorded(self) -> list[str]:
        clients = [text for number, text in recording.unrecorded().items() if number not in self._older_clients]
        return clients + [f"the clients of the program {program.name}" for program in self.programs]

    def _read_all(self, last: dict[TopicPartition, int]) -> list[Any]:
        """End all faults, and read everything."""
        self._ask("repair", self.numbers)
        counts = {topic: self._ask("partitions", topic) for topic in dict.fromkeys(topic for topic, _ in last)}
        return read_all(self._ask, [(topic, number) for topic, number in last if number < counts[topic]])

    # for the fixtures

    def real_name(self, topic: str) -> str:
        """Return the name that a topic of this test has in Kafka."""
        return self._topics.get(topic, topic)

    def topic_configs(self) -> dict[str, dict[str, str]]:
        """Return the configs of each topic that `topic` has created, by its real name."""
        return {real: self._created_with[name] for name, real in self._topics.items()}

    def _close_registry(self) -> None:
        if self._registry is not None:
            self._registry.close()
            self._registry = None

    def _close_programs(self, first: int) -> None:
        while len(self.programs) > first:
            self.programs.pop().close()

    def begin_test(self, partitions: int, config: Mapping[str, object], port: int | None, *, own: bool) -> None:
        """Start new brokers if these cannot be used again, or if the test wants its `own`."""
        __tracebackhide__ = True
        self._log.touch()  # the report needs it, even if no broker starts
        self._log_begin = self._log.stat().st_size
        wanted = settings(partitions, config), _checked_port(port, len(self.numbers))
        if not self._supervisor.running or own or self._faulty or wanted != (self._settings, self.port):
            self._settings, self.port = wanted
            if not self._supervisor.running:
                self.__enter__()
            else:
                self._start()

    def end_test(self) -> None:
        """Delete the topics and the groups of the test."""
        self._close_programs(0)
        self._close_registry()
        self._topics.clear()
        if self._history is not None:
            self._history.recording = False  # it would get the events of the next test, which has the same addresses
        self._history = None
        if not self._faulty:
            self._faulty = True  # also if the cleaning fails
            self._faulty = not self._ask("clean")

    def begin_shared_test(self) -> None:
        """Note what the fixtures have done, because it lasts longer than the test."""
        self._log_begin = self._log.stat().st_size
        self._struck.clear()
        self._earlier_history = self._history
        self._earlier_programs = len(self.programs)

    def end_shared_test(self) -> None:
        """End the faults and the history of the test, and its programs. The data stays."""
        self._close_programs(self._earlier_programs)
        if self._history is not None and self._history is not self._earlier_history:
            self._history.recording = False
            self._history = None
        struck, self._struck = self._struck, []
        if struck:
            self._ask("repair", sorted({number for _, numbers in struck for number in numbers}))
        if full := sorted({number for fault, numbers in struck if fault == "fill_disk" for number in numbers}):
            self._ask("restart", full)

    def report(self) -> str:
        """Return the log since the test began."""
        with self._log.open(encoding="utf-8") as log:
            log.seek(self._log_begin)
            lines = log.read().splitlines()
        shown = lines[-LOG_LINES:]
        found = [f"the end of {self._log}:", *shown]
        if self._history is not None and self._history.path is not None:
            self._history.save()
            found.append(f"recorded history: {self._history.path}")
        return "\n".join(found)

    def carry_out(self, fault: str, numbers: list[int], *arguments: object) -> None:
        """Begin or end a fault."""
        __tracebackhide__ = True
        self._faulty = True
        self._struck.append((fault, numbers))
        if self._history is not None:
            self._history.fault(fault, numbers)
        self._supervisor.cause(fault, numbers, *arguments)


def settings(partitions: int, config: Mapping[str, object]) -> dict[str, str]:
    """Return the configs of the brokers."""
    if partitions != 1 and str(config.get("num.partitions", partitions)) != str(partitions):
        raise ValueError(f"partitions={partitions} and num.partitions={config['num.partitions']}: give one of them")
    return {"num.partitions": str(partitions)} | as_text(config)


def _checked_port(port: object, brokers: int) -> int | None:
    if port is not None and not (type(port) is int and 0 < port <= 65536 - brokers):
        raise ValueError(f"port={port!r}: expected a number such as 9092")
    return port


def as_text(config: Mapping[str, object]) -> dict[str, str]:
    """Convert the values of configs to texts.

    >>> as_text({"compression.type": "gzip", "unclean.leader.election.enable": True, "retention.ms": 1000})
    {'compression.type': 'gzip', 'unclean.leader.election.enable': 'true', 'retention.ms': '1000'}
    """
    return {name: str(value).lower() if isinstance(value, bool) else str(value) for name, value in config.items()}
