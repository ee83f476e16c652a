"""What `kafka.run()` returns: a program in any language, which runs until the end of the test."""

from __future__ import annotations

import logging
import os
import re
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, Self

from tautolog.common.extras import how_to_install
from tautolog.local.programs.faults import DEPENDENCY, choose, read_dependencies
from tautolog.local.programs.state import ProgramState
from tautolog.testing.application import options
from tautolog.testing.application.check import Interrupted, NotProcessed
from tautolog.testing.application.comparison import Id
from tautolog.testing.application.passwords import Passwords
from tautolog.testing.application.places import Results, named
from tautolog.testing.application.real import Deadline
from tautolog.testing.application.shell import Shell, environment
from tautolog.testing.fixtures.last_read import Reader

if TYPE_CHECKING:
    from tautolog.testing.application.checks import Topics
    from tautolog.testing.application.driver import Driver
    from tautolog.testing.application.load import Part
    from tautolog.testing.application.servers import UsedServer

_log = logging.getLogger("tautolog.testing")

Words = str | Sequence[str | os.PathLike[str]]
"""A line for the shell, or a list of words."""
Command = Words | Mapping[str, Words]
OUTPUT_LINES: Final = 40
"""How many lines of the output the report of a failed test has."""
PROGRESS_S: Final = 10.0
SOURCES: Final = frozenset({".py", ".js", ".mjs", ".cjs", ".ts", ".jar", ".rb", ".go", ".php", ".dll", ".sh", ".exs"})


def name_of(words: Sequence[str]) -> str:
    """Return the name of a program in stories.

    >>> name_of(["node", "src/billing.js", "--fast"]), name_of(["python", "-m", "shop"]), name_of(["./bin/shop"])
    ('billing', 'shop', 'shop')
    """
    files = [
        word
        for before, word in zip(["", *words], words, strict=False)
        if before == "-m" or (Path(word).suffix in SOURCES and before not in {"-cp", "-classpath"})
    ]
    return Path((files or words)[0]).stem


def _words(command: Words) -> tuple[str, list[str]]:
    """Return the usual name of a command, and its words."""
    __tracebackhide__ = True
    command = [command] if isinstance(command, os.PathLike) else command
    words = command.split() if isinstance(command, str) else [str(word) for word in command]
    if not words:
        raise ValueError("the command is empty")
    return name_of(words), ["/bin/sh", "-c", command] if isinstance(command, str) else words


def _by_name(command: Command) -> dict[str, list[str]]:
    __tracebackhide__ = True
    if not isinstance(command, Mapping):
        return dict([_words(command)])
    if not command:
        raise ValueError("the command is empty")
    for name in command:
        if not re.fullmatch(DEPENDENCY, name):
            raise ValueError(f"the command {name!r} needs a name of a letter, and then letters, digits, _ and -")
    return {name: _words(words)[1] for name, words in command.items()}


def _logging() -> Callable[[str], None]:
    """Return a function that logs the progress now and then."""
    due = time.monotonic() + PROGRESS_S

    def show(text: str) -> None:
        nonlocal due
        if time.monotonic() >= due:
            due = time.monotonic() + PROGRESS_S
            _log.info(text)

    return show


class Program:
    """A running program. Its methods inject faults into all of its commands and instances, including their child processes."""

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
        self._commands = _by_name(command)
        self.name = "+".join(self._commands)
        self.not_tried: list[str] = []
        """The faults that the last `assert_survives` has not tried, each with advice on how to try it."""
        self.not_recovered: list[str] = []
        """The faults from which the program has not recovered by itself in the last `assert_survives`, each as a sentence."""
        self._kafka = kafka
        self._ask = ask
        self._log = log
        self._folder = folder
        self._dependencies = read_dependencies(dependencies or {})
        self._is_open = False
        self._times: list[str] = []
        """Where the time of the last `assert_survives` went."""
        self.report_to(lambda *_: None, options.repeat)
        self._cwd, self._instances = Path(cwd or "").absolute(), instances
        self._registry = None if "SCHEMA_REGISTRY_URL" not in env else str(env["SCHEMA_REGISTRY_URL"])
        self._shell = Shell(kafka.bootstrap, env, self._dependencies, self._cwd)
        self._environment = self._prepare(env, instances)
        self._passwords = Passwords(map(" ".join, self._commands.values()), self._environment)

    def __repr__(self) -> str:
        return f"<program {self.name}>"

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        self.close()

    def _prepare(self, env: Mapping[str, object], instances: int) -> dict[str, str]:
        """Return the environment of the commands."""
        __tracebackhide__ = True
        for library in ["psutil", *["h11"] * bool(self._dependencies)]:
            if find_spec(library) is None:
                raise ModuleNotFoundError(f"kafka.run() needs {library}: {how_to_install('testing')}", name=library)
        if type(instances) is not int or instances < 1:
            raise ValueError(f"instances={instances!r}: expected a number from 1 on")
        unbuffered = {"PYTHONUNBUFFERED": "1"}  # a kill would lose buffered output
        return environment(self._kafka.bootstrap, {**unbuffered, **env})

    def _control(self, command: str, *arguments: object) -> Any:
        __tracebackhide__ = True
        return self._ask(f"programs.{command}", str(self._log), *arguments)

    def _state(self) -> ProgramState:
        __tracebackhide__ = True
        return ProgramState.from_json(self._control("state"))

    def _servers_without_faults(self) -> list[UsedServer]:
        from tautolog.testing.application import servers  # noqa: PLC0415  # other tests need not load it

        def proposed(addresses: list[str]) -> list[UsedServer]:
            others = servers.undeclared(addresses, self._dependencies, self._registry)
            return servers.as_dependencies(others, self._commands, self._environment, self._dependencies)

        seen, is_traced = self._control("servers")
        used = proposed(seen)
        if is_traced:
            return used
        given = {name: text for name, text in self._environment.items() if os.environ.get(name) != text}
        in_settings = servers.in_settings(self._commands, given, os.environ, self._control("own_ports"))
        return [server._replace(is_seen=server in used) for server in proposed([*seen, *in_settings])]

    def _record_bypasses(self, driver: Driver) -> None:
        from tautolog.testing.application.history import Bypassed  # noqa: PLC0415  # other tests need not load it
        from tautolog.testing.application.servers import bypassed  # noqa: PLC0415  # same

        for name, address in bypassed(self._control("servers")[0], self._dependencies).items():
            driver.record(Bypassed(driver.now(), name, address))

    @property
    def output(self) -> str:
        """The output of all runs so far, with a line for each start, fault and exit."""
        return self._log.read_text(encoding="utf-8", errors="replace")

    def kill(self) -> None:
        """Kill the program with kill -9, and wait until it has been restarted."""
        self._control("strike", "kill")

    def stop(self) -> None:
        """Send SIGTERM, and kill -9 after 30 s. Wait until the program has been restarted."""
        self._control("strike", "stop")

    def pause(self) -> None:
        """Freeze the program. Its group rebalances immediately."""
        self._control("strike", "pause")

    def cut_off(self) -> None:
        """Drop all packets between the program and Kafka. Its group rebalances immediately."""
        self._control("strike", "cut_off")

    def resume(self) -> None:
        """Undo `pause` and `cut_off`."""
        self._control("strike", "resume")

    def close(self) -> None:
        """Kill the program without restarting it. This also happens when the test ends."""
        if self._is_open:
            self._is_open = False
            with suppress(RuntimeError):  # the supervisor has ended, and with it the program
                self._control("close")

    def assert_survives(
        self,
        topic: str | Iterable[str] | None = None,
        results: Results | Mapping[str, Results] | None = None,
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
        deadline: float = 900,
        results_topics: str | Iterable[str] = (),
        dead_letters: str | Results | Iterable[str | Results] = (),
        reset: str | Callable[[], object] | None = None,
        compare: bool = False,
        ignore: str | Iterable[str] = (),
        last_value: str | Iterable[str] = (),
        load: str | os.PathLike[str] | Iterable[str | os.PathLike[str]] = (),
        load_command: str | Callable[[int], object] | None = None,
        records: int | None = None,
        start_timeout: float | None = None,
        exclude_faults: str | Iterable[str] = (),
        outage: float | None = None,
        require: str | Iterable[str] = (),
        invariant: str | Iterable[str] = (),
    ) -> dict[tuple[str, str], int]:
        """Send records, inject faults into the program, and assert that it has processed each record once and in order.

        With `compare`, assert instead that its results match those of a fault-free run. This wipes the cluster, except for the topics
        from `kafka.topic`, and restarts all of the test's programs. See `docs/reference/testing.md` for the faults, moments (injection
        points) and verdicts.

        Returns how often each fault was injected at each moment, with keys such as `("cut_off", "after_commit")`. Moments that the
        program never reaches are omitted.

        Args:
            topic: the topic that the program reads. Several topics imply `compare`, and every record is sent to each of them.
            results: as for `Kafka.assert_processed`, or a dict of several such sources, keyed by name. The id-based check ignores
                results from before the call. With `compare`, a function may return any rows, dicts or records, or one dict.
            value: the value of record number 1, 2, …: a template with placeholders such as `{n}` and `{uuid}`, or a function of the
                number. The function's result is sent as JSON, unless it is a string or bytes.
            key: the record key, specified like `value`. By default, each partition gets two keys.
            headers: the record headers by name, each specified like `value`.
            id: as for `Kafka.assert_processed`.
            allow: as for `Kafka.assert_processed`, plus `late-start`, `no-recovery`, and the
                [doubts](testing.md#doubts) `blind-spots`, `idle-instances` and `untested-servers`.
            seeds: the number of seeds, or the specific seeds to run. A seed chooses the faults, their order and their moments.
            faults: the faults to inject, such as `kill` or `fail-commit`. By default all. If `moments` is given, the default has
                no error but `reset`.
            moments: the injection points, such as `after_fetch` or `before_commit`. By default all.
            timeout: the maximum number of seconds between results, and between commits. The test waits this long for a missing result.
            deadline: the time limit per run, in seconds. There is one run per seed, or several with `compare`.
            results_topics: topics whose records are results.
            dead_letters: where the program puts its dead letters: topics, or files and functions that provide their values. `"none"`
                means that it never gives up on a record.
            reset: a function or shell command that deletes the results and all other program state. It runs while the program is
                stopped.
            compare: whether to compare with a run without faults, which needs no ids. The next four arguments imply it.
            ignore: the fields that are not compared, each as `FIELD` or `PLACE:FIELD`.
            last_value: the result sources in which only the last value per key counts, each as `TOPIC` or `PLACE:FIELD`.
            load: files with the records to send: backups, or JSON Lines as for `tautolog produce --json`.
            load_command: sends one request to a service that reads no topic. It is a shell command containing `{n}`, or a function of
                that number. The request counts as accepted if the command or function succeeds, and prints or returns something.
            records: the number of records or requests per run with `compare`.
            start_timeout: the program's startup timeout, in seconds. By default 60, or `timeout` if that is longer.
            exclude_faults: the faults to leave out, such as `outage` or `stop-during-outage`.
            outage: how long Kafka and each dependency are down in an outage, in seconds. By default 30. The error
                responses of a dependency last as long, but at most 10 s.
            require: `recovery`, which is the default: the test fails if the program hangs after an error or a refused
                commit, or gives up healthy inputs. With `allow="no-recovery"`, that is only named, in `not_recovered`.
            invariant: shell commands that check [your own invariants](testing.md#your-own-invariant) after each run.

        """
        __tracebackhide__ = True
        from tautolog.testing.application import checks, evidence, history_file, servers  # noqa: PLC0415  # slow
        from tautolog.testing.application.arguments import Arguments  # noqa: PLC0415  # same
        from tautolog.testing.application.forecast import Forecast  # noqa: PLC0415  # same
        from tautolog.testing.application.history import SeedEnded  # noqa: PLC0415  # same
        from tautolog.testing.application.recovery import sentences  # noqa: PLC0415  # same
        from tautolog.testing.application.schedule import outages, pairs  # noqa: PLC0415  # same

        faults, moments = (one if one is None or isinstance(one, str) else list(one) for one in (faults, moments))
        excluded = [exclude_faults] if isinstance(exclude_faults, str) else list(exclude_faults)
        kinds, times = choose(faults, moments, excluded, has_dependencies=bool(self._dependencies))
        planned_pairs = pairs(kinds, times, self._dependencies, excluded)
        if outage is not None and not (self._dependencies or planned_pairs):
            raise ValueError("outage has no effect: the program has no dependency, and stop-during-outage is left out")
        numbers = list(range(seeds) if isinstance(seeds, int) else seeds)
        if not numbers:
            raise ValueError("seeds: expected at least one")
        arguments = Arguments(
            topics=topic,
            places=named(results),
            results_topics=results_topics,
            dead_letters=dead_letters,
            value=value,
            key=key,
            headers=headers or {},
            how=id,
            allow=allow,
            require=require,
            faults=faults,
            moments=moments,
            exclude_faults=excluded,
            outage_s=outage,
            timeout_s=timeout,
            start_timeout_s=start_timeout,
            deadline_s=deadline,
            compare=compare,
            reset=reset,
            load=load,
            load_command=load_command,
            records=records,
            last_value=last_value,
            ignore=ignore,
            invariants=invariant,
        )
        self._passwords |= Passwords(
            line for line in (reset, load_command, *arguments.invariants) if isinstance(line, str)
        )
        hide, say = self._passwords.hide, self._say or _log.info
        limit = Deadline(deadline, self._progress or _logging(), lambda text: say(hide(text)))
        outage_s = arguments.outage_length_s
        planned_outages = outages(kinds, times, self._dependencies, outage_s) + planned_pairs
        forecast = Forecast(options.seeds(numbers), kinds, times, planned_outages, deadline, outage_s, excluded)
        setting = checks.Setting(
            self._kafka,
            self,
            self._ask,
            self._control,
            self._shell,
            self._registry,
            arguments,
            limit,
            Reader(self._ask),
            forecast,
        )
        again: list[str] = []
        driver, begin = checks.by_equality(setting) if arguments.compares else checks.by_ids(setting)
        try:
            with driver.recording_interruptions(), limit.stopwatch.announcing():
                check = begin()
                coverage = check.coverage
                for seed in forecast.seeds:
                    again = [self._repeat(seed)]
                    limit.begin(f"seed {seed}")
                    try:
                        check.run(seed, kinds, times)
                        driver.require(evidence.of_results)
                        if arguments.compares:  # the check by ids needs this entry for its own verdict
                            driver.record(SeedEnded(driver.now(), seed))
                        else:  # each seed is one run
                            setting.invariants.check(driver, f"seed {seed}")
                    except NotProcessed:
                        self._failed(seed, coverage.records, len(coverage.faults))
                        raise
                    self._passed(seed, coverage.records, len(coverage.faults))
                self._record_bypasses(driver)
                driver.require(evidence.lacking)
                coverage.review_moments(arguments.named_moments)
                coverage.review_commands(driver.state)
                coverage.review_dependencies(wants_errors=arguments.wants_dependency_errors)
                servers.review(self._servers_without_faults(), coverage, wants_errors=arguments.wants_dependency_errors)
                coverage.require_no_doubts()
        except NotProcessed as error:
            history_file.add_files(error, driver.check.history, self._passwords, self._folder, *again)
            raise
        finally:
            self._times = list(map(hide, limit.stopwatch.lines()))
            self.not_recovered = list(map(hide, sentences(driver.check.setbacks)))
        self.not_tried = list(map(hide, coverage.not_tried))
        if untested := evidence.untested_recovery(driver.check.history):
            self.not_tried.append(untested)
        self.not_tried += map(hide, driver.check.idle_kills)
        self.not_tried += arguments.not_tried(
            coverage.faults,
            self._instances,
            self._dependencies,
            starts_at_end=driver.state.starts_at_end,
            rejected=driver.repeats.topics,
        )
        self.not_tried += [servers.SHORT_CONNECTIONS] * (not self._control("servers")[1])
        options.note_passed(self.not_recovered, self.not_tried)
        return dict(coverage.struck)

    # for the fixtures and the command

    def report_to(
        self,
        passed: Callable[[int, int, int], None],
        repeat: Callable[[int], str],
        failed: Callable[[int, int, int], None] = lambda *_: None,
        progress: Callable[[str], None] | None = None,
        say: Callable[[str], None] | None = None,
    ) -> None:
        """`passed` or `failed` gets each seed, and the records and faults until then. `repeat` says how to run one again.

        `progress` gets a status line, and `say` gets text that the user must see at once. By default, both are logged.
        """
        self._say = say
        self._passed, self._repeat, self._failed, self._progress = passed, repeat, failed, progress

    @property
    def log(self) -> Path:
        """The file with the output."""
        return self._log

    @property
    def is_open(self) -> bool:
        """Whether the program is started again when it ends."""
        return self._is_open

    def start_again(self) -> None:
        """Start the program, or start it again after `close`."""
        __tracebackhide__ = True
        self._control("start", self._commands, self._environment, str(self._cwd), self._instances, self._dependencies)
        self._is_open = True

    def require_working(self) -> None:
        """Raise if the program ends again and again."""
        __tracebackhide__ = True
        from tautolog.testing.application.giving_up import EXITS, too_many_exits  # noqa: PLC0415  # as above

        if self._is_open and not (state := self._state()).striking and (reason := too_many_exits(state.exits, EXITS)):
            raise Interrupted(reason)

    def report(self) -> str:
        """Return the end of the output, with its passwords masked."""
        return f"the end of {self._log}:\n" + self._passwords.hide("\n".join(self.output.splitlines()[-OUTPUT_LINES:]))


def passwords_of(programs: Iterable[Program]) -> Passwords:
    """Return the passwords of the environment and of these programs."""
    found = Passwords([], os.environ)
    for program in programs:
        found |= program._passwords  # noqa: SLF001  # users need not see it
    return found
