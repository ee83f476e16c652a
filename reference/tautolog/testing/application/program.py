"""What `kafka.run()` returns: a program in any language, which runs until the end of the test."""

from __future__ import annotations

import os
import warnings
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, Protocol, Self

from tautolog.common.extras import how_to_install
from tautolog.local.programs.faults import choose, read_dependencies
from tautolog.testing.application import options
from tautolog.testing.application.check import NotProcessed
from tautolog.testing.application.comparison import Id
from tautolog.testing.application.places import Results
from tautolog.testing.application.real import Watcher, add_lines

if TYPE_CHECKING:
    from tautolog.testing.application.load import Part
    from tautolog.testing.last_read import Record

Command = str | Sequence[str | os.PathLike[str]]
OUTPUT_LINES: Final = 40
"""How many lines of the output the report of a failed test has."""
SOURCES: Final = frozenset({".py", ".js", ".mjs", ".cjs", ".ts", ".jar", ".rb", ".go", ".php", ".dll", ".sh", ".exs"})


def name_of(words: Sequence[str]) -> str:
    """Return the name of a program in stories.

    >>> name_of(["node", "src/billing.js", "--fast"]), name_of(["python", "-m", "shop"]), name_of(["./bin/shop"])
    ('billing', 'shop', 'shop')
    """
    named = [
        word
        for before, word in zip(["", *words], words, strict=False)
        if before == "-m" or Path(word).suffix in SOURCES
    ]
    return Path((named or words)[0]).stem


class Topics(Protocol):
    """What a program needs of the fixture."""

    bootstrap: str

    def topic(self, name: str, *, exact: bool) -> str:
        """Create a topic."""

    def real_name(self, topic: str) -> str:
        """Return the name that a topic has in Kafka."""

    def records(self, topic: str) -> list[Record]:
        """Read a topic."""


class Program:
    """A running program. Each fault strikes all its instances, with the processes that they have started."""

    def __init__(
        self,
        kafka: Topics,
        ask: Callable[..., Any],
        log: Path,
        folder: Path | None,
        command: Command,
        env: Mapping[str, object],
        cwd: str | os.PathLike[str] | None,
        instances: int,
        dependencies: Mapping[str, str] | None = None,
    ) -> None:
        __tracebackhide__ = True
        self.name = ""
        self._kafka = kafka
        self._ask = ask
        self._log = log
        self._folder = folder
        self._dependencies = read_dependencies(dependencies or {})
        self._is_open = False
        self._passed: Callable[[int, int, int], None] = lambda *_: None
        self._repeat: Callable[[int], str] = options.repeat
        self._start(command, env, cwd, instances)

    def __repr__(self) -> str:
        return f"<program {self.name}>"

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        self.close()

    def _start(
        self, command: Command, env: Mapping[str, object], cwd: str | os.PathLike[str] | None, instances: int
    ) -> None:
        __tracebackhide__ = True
        if find_spec("psutil") is None:
            raise ModuleNotFoundError(f"kafka.run() needs psutil: {how_to_install('testing')}", name="psutil")
        if type(instances) is not int or instances < 1:
            raise ValueError(f"instances={instances!r}: expected a number from 1 on")
        command = [command] if isinstance(command, os.PathLike) else command
        words = command.split() if isinstance(command, str) else [str(word) for word in command]
        if not words:
            raise ValueError("the command is empty")
        self.name = name_of(words)
        addresses = dict.fromkeys(("KAFKA_BOOTSTRAP_SERVERS", "TAUTOLOG_BOOTSTRAP"), self._kafka.bootstrap)
        given = {name: str(value) for name, value in env.items()}
        environment = {**os.environ, "PYTHONUNBUFFERED": "1", **addresses, **given}  # a kill would lose buffered output
        words = ["/bin/sh", "-c", command] if isinstance(command, str) else words
        folder = str(Path(cwd or "").absolute())
        self._control("start", self.name, words, environment, folder, instances, self._dependencies)
        self._is_open = True

    def _control(self, command: str, *arguments: object) -> Any:
        __tracebackhide__ = True
        return self._ask(f"programs.{command}", str(self._log), *arguments)

    @property
    def output(self) -> str:
        """What all runs have printed until now, with a line for each start, fault and end."""
        return self._log.read_text(encoding="utf-8", errors="replace")

    def kill(self) -> None:
        """End the program with kill -9, and wait until it has been started again."""
        self._control("strike", "kill")

    def stop(self) -> None:
        """Send SIGTERM, and kill -9 after 30 s. Wait until the program has been started again."""
        self._control("strike", "stop")

    def pause(self) -> None:
        """Freeze the program. Its group gives its partitions to others at once."""
        self._control("strike", "pause")

    def cut_off(self) -> None:
        """Lose all packets between the program and Kafka. Its group gives its partitions to others at once."""
        self._control("strike", "cut_off")

    def resume(self) -> None:
        """End `pause` and `cut_off`."""
        self._control("strike", "resume")

    def close(self) -> None:
        """Kill the program for good. The end of the test does this, too."""
        if self._is_open:
            self._is_open = False
            with suppress(RuntimeError):  # the supervisor has ended, and with it the program
                self._control("close")

    def assert_survives(
        self,
        topic: str,
        results: Results,
        *,
        value: Part = "{n}",
        key: Part | None = None,
        headers: Mapping[str, Part] | None = None,
        id: Id = None,  # noqa: A002  # the word that users look for
        allow: str | Iterable[str] = (),
        seeds: int | Iterable[int] = 3,
        faults: str | Iterable[str] | None = None,
        moments: str | Iterable[str] | None = None,
        timeout: float = 30,
    ) -> dict[tuple[str, str], int]:
        """Send records to a topic, cause faults in the program, and assert that it has processed each record once and in order.

        Returns how often each fault has struck at each moment. A moment that the program does not have is left out. It warns
        if a fault has waited for its moment in vain, or if an instance has not run beside the others.

        Args:
            topic: the topic that the program reads.
            results: as for `Kafka.assert_processed`. Results from before the call are ignored.
            value: the value of record number 1, 2, …: a text in which `{n}` stands for the number, or a function of the number.
                What the function returns is sent as JSON, unless it is a text or bytes.
            key: the same for the key. By default, each partition gets two keys.
            headers: the same for each header, by its name.
            id: as for `Kafka.assert_processed`.
            allow: the same.
            seeds: how many seeds run, or which. A seed chooses the faults, their order and their moments.
            faults: some of `kill`, `stop`, `pause` and `cut_off`; in each seed, the first of them strikes at each moment. And some
                of the errors `refuse_produce`, `reject_produce`, `fail_commit`, `abort_transaction`, `restart_broker` and `reset`.
                By default all, but no error of Kafka if `moments` is given.
            moments: some of `after_fetch`, `before_commit`, `after_commit`, `before_produce`, `after_produce`, `in_transaction`
                and `in_rebalance`; at a dependency, `before_request`, `from_request` and `before_response`. By default all.
            timeout: how many seconds the program may need to start, from one result to the next, and from one commit to the next.

        """
        __tracebackhide__ = True
        from tautolog.testing.application.load import Load  # noqa: PLC0415  # other tests need not load it
        from tautolog.testing.application.survival import Survival  # noqa: PLC0415  # same

        kinds, times = choose(faults, moments, has_dependencies=bool(self._dependencies))
        numbers = list(range(seeds) if isinstance(seeds, int) else seeds)
        if not numbers:
            raise ValueError("seeds: expected at least one")
        real = self._kafka.real_name(topic)
        watcher = Watcher(self._ask, real, results, id, allow, timeout)
        watcher.actors = [f"{self.name} run "]
        partitions = self._ask("partitions", real) or self._ask("partitions", self._kafka.topic(real, exact=True))
        survival = Survival(
            self._control, watcher, Load(self._ask, real, partitions, value, key, headers or {}), timeout
        )
        again: list[str] = []
        try:
            survival.begin(partitions, lambda: self._kafka.records(real))
            for seed in options.seeds(numbers):
                again = [self._repeat(seed)]
                survival.run(seed, kinds, times)
                self._passed(seed, survival.records, survival.struck.total())
        except NotProcessed as error:
            add_lines(error, self._folder, *again)
            raise
        for text in survival.warnings():
            warnings.warn(text, stacklevel=2)
        return dict(survival.struck)

    # for the fixtures and the command

    def report_to(self, passed: Callable[[int, int, int], None], repeat: Callable[[int], str]) -> None:
        """`passed` gets each seed that has passed, and the records and faults until then. `repeat` says how to run one again."""
        self._passed, self._repeat = passed, repeat

    def require_working(self) -> None:
        """Raise if the program ends again and again."""
        __tracebackhide__ = True
        from tautolog.testing.application.survival import require_working  # noqa: PLC0415  # as above

        if self._is_open:
            require_working(self._control("state"))

    def report(self) -> str:
        """Return the end of the output."""
        return "\n".join([f"the end of {self._log}:", *self.output.splitlines()[-OUTPUT_LINES:]])
