"""Builds the check that the `Arguments` ask for, around a program."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final, NamedTuple, Protocol
from urllib.parse import urlsplit

from tautolog.client.errors import InvalidInput
from tautolog.history.consumption import actor_prefix
from tautolog.local.programs.faults import Fault
from tautolog.local.programs.state import ProgramState
from tautolog.testing.application import schedule
from tautolog.testing.application.arguments import Arguments
from tautolog.testing.application.check import Interrupted, NotProcessed
from tautolog.testing.application.comparison import Several, ids_of
from tautolog.testing.application.coverage import Coverage
from tautolog.testing.application.driver import BegunTooEarly, Driver
from tautolog.testing.application.equality import inputs
from tautolog.testing.application.equality.experiment import Experiment
from tautolog.testing.application.equality.items import Source
from tautolog.testing.application.equality.lines import View
from tautolog.testing.application.equality.probe import Probe
from tautolog.testing.application.equality.rules import EqualityCheck, Runner
from tautolog.testing.application.equality.run import Runs
from tautolog.testing.application.equality.task import QUIET_S, Baseline, Outcome, Task
from tautolog.testing.application.equality.trial import Setup, Trial
from tautolog.testing.application.forecast import Forecast, Speed
from tautolog.testing.application.history import SETTLE_S, CheckSettings, Started
from tautolog.testing.application.ids.feeder import Feeder
from tautolog.testing.application.ids.reading import Reading
from tautolog.testing.application.ids.rules import IdCheck
from tautolog.testing.application.ids.survival import Survival
from tautolog.testing.application.ids.watcher import Watcher
from tautolog.testing.application.invariants import Invariants
from tautolog.testing.application.load import Load, produce
from tautolog.testing.application.places import Places, reader
from tautolog.testing.application.real import Check, Deadline
from tautolog.testing.application.repeats import Repeats
from tautolog.testing.application.shell import CommandFailed, Shell
from tautolog.testing.application.story import when
from tautolog.testing.fixtures.last_read import Reader
from tautolog.testing.fixtures.record import Record, as_record

OWN_KEY: Final = "key-{n}"


class Restartable(Protocol):
    """A program of the test."""

    _commands: dict[str, list[str]]

    @property
    def is_open(self) -> bool:
        """Whether the program runs."""

    def close(self) -> None:
        """Kill the program."""

    def start_again(self) -> None:
        """Start it, also after `close`."""


class Topics(Protocol):
    """What a program needs of the fixture."""

    bootstrap: str

    @property
    def programs(self) -> Sequence[Restartable]:
        """All programs of the test."""

    def topic(self, name: str, *, exact: bool) -> str:
        """Create a topic."""

    def real_name(self, topic: str) -> str:
        """Return the name that a topic has in Kafka."""

    def records(self, topic: str, isolation_level: str = ...) -> list[Record]:
        """Read a topic."""

    def topic_configs(self) -> dict[str, dict[str, str]]:
        """Return the configs of each topic that the test has created, by its real name."""


class Seeds(Protocol):
    """Either check."""

    coverage: Coverage

    def run(self, seed: int, faults: Sequence[str], moments: Sequence[str], /) -> None:
        """Run one seed, or raise `NotProcessed`."""


class Setting(NamedTuple):
    """A program, and the Kafka around it. `registry` is the address of the test's schema registry.

    If the `program` has not started, as in `tautolog test`, the check starts it after the first reset.
    """

    kafka: Topics
    program: Restartable
    ask: Callable[..., Any]
    control: Callable[..., Any]
    shell: Shell
    registry: str | None
    arguments: Arguments
    deadline: Deadline
    reader: Reader
    forecast: Forecast

    @property
    def programs(self) -> list[Restartable]:
        """The program under test, and the others that run."""
        return [program for program in self.kafka.programs if program.is_open or program is self.program]

    @property
    def invariants(self) -> Invariants:
        """The user's own checks."""
        return Invariants(self.arguments.invariants, self.shell, self.arguments.timeout_s)

    def announce(self, state: ProgramState, speed: Speed) -> None:
        """Tell the user how long the test will take."""
        self.deadline.say(self.forecast.words(state, speed))

    def settings(self, topics: Sequence[str], view: View | None = None) -> CheckSettings:
        """Return the settings of the history, for an input in these topics."""
        arguments = self.arguments
        return CheckSettings(
            topics=topics,
            timeout_s=arguments.timeout_s,
            start_timeout_s=arguments.start_s,
            settle_s=min(SETTLE_S, arguments.timeout_s),
            allow=arguments.allow,
            require=arguments.required,
            places=[*arguments.places, *arguments.results_topics],
            view=view,
            injects_faults=True,
            knows_dead_letters=bool(arguments.dead_letters),
            seeds=self.forecast.seeds,
            results_topics=list(map(self.kafka.real_name, arguments.deciding_topics)),
            outage_s=arguments.outage_length_s,
        )

    def driver(self, check: Check) -> Driver:
        """Return the driver. It follows all programs, because another program may be a later stage of this program."""
        actors = [actor_prefix(name) for program in self.programs for name in program._commands]  # noqa: SLF001  # same
        repeats = Repeats(is_chosen="reject_produce" in self.forecast.kinds)
        return Driver(self.ask, self.control, check, actors, self.deadline, repeats)

    def partitions(self, topic: str) -> int:
        """Return how many partitions a topic has. It is created if it does not exist."""
        number: int = self.ask("partitions", topic) or self.ask("partitions", self.kafka.topic(topic, exact=True))
        return number

    def read(self, topic: str) -> list[Record]:
        """Return what a consumer of the results gets."""
        return self.reader.read(self.kafka.real_name(topic))

    def other_places(self) -> list[str]:
        """Return the files and the servers that may have dead letters. A schema registry takes no records."""
        registry = f":{urlsplit(self.registry or '').port}"
        return [one for one in self.control("other_places") if not one.endswith(registry)]

    def places(self) -> Places:
        """Return all places of results."""
        decoded = decoder(self.registry)

        def read(topic: str) -> list[Record]:
            return [decoded(topic, record) for record in self.read(topic)]

        return {**self.arguments.places, **{one: partial(read, one) for one in self.arguments.results_topics}}

    def dead_letters(self) -> list[Record]:
        """Return the dead letters. A line of a file or of a command is the value of one."""
        found = []
        for place in self.arguments.dead_letters:
            if isinstance(place, str):
                found += self.read(place)
            else:
                found += [
                    as_record("the dead letters", 0, -1, -1, -1, 0, None, one.encode(), [])
                    for one in ids_of(reader(place)(), None)
                ]
        return found

    def generated(self, topic: str, default_key: str | None = None) -> Load:
        """Return the numbered records for a topic."""
        arguments = self.arguments
        key = default_key if arguments.key is None else arguments.key
        return Load(self.ask, topic, self.partitions(topic), arguments.value, key, arguments.headers)

    def restart(self, clean: Callable[[], None] = lambda: None) -> None:
        """Reset the state while no program runs, because a program may create its tables at its start."""
        __tracebackhide__ = True
        programs = self.programs
        reset = self.arguments.reset
        for program in programs:
            program.close()
        self.reader.forget()
        clean()
        try:
            if callable(reset):
                reset()
            elif reset is not None:
                self.shell.run(reset, "the reset command", self.arguments.timeout_s)
        except CommandFailed:  # the program may create what the reset needs
            _start(programs)
            raise
        _start(programs)


def _start(programs: Sequence[Restartable]) -> None:
    for program in programs:
        program.start_again()


def _last_outage(driver: Driver, arguments: Arguments) -> list[Fault]:
    return schedule.last_outage(driver.progress.kafka_pairs, arguments.outage_length_s, arguments.exclude_faults)


def by_ids(setting: Setting) -> tuple[Driver, Callable[[], Seeds]]:
    """Return the driver, and the function that returns the check by ids when the program reads its topic."""
    __tracebackhide__ = True
    arguments, kafka = setting.arguments, setting.kafka
    topic, places = kafka.real_name(arguments.topics[0]), setting.places()

    def results() -> Several:
        return Several([read() for read in places.values()], setting.dead_letters())

    load, check = setting.generated(topic), IdCheck(setting.settings([topic]))
    driver = setting.driver(check)
    watcher = Watcher(driver, Reading(check, arguments.how), results)

    def begin() -> Survival:
        __tracebackhide__ = True
        driver.record(Started(driver.now()))
        keeps_running = arguments.reset is None and setting.program.is_open
        driver.begin({topic: setting.partitions(topic)}, None if keeps_running else setting.restart)
        setting.invariants.try_out(driver)
        feeder = Feeder(driver, watcher, load, setting.other_places)
        last_outage = partial(_last_outage, driver, arguments)
        survival = Survival(driver, watcher, feeder, setting.announce, setting.forecast.outages, last_outage)
        survival.begin(kafka.records(topic))
        return survival

    return driver, begin


def by_equality(setting: Setting) -> tuple[Driver, Callable[[], Seeds]]:
    """Return the driver, and the function that returns the check without ids after its first runs without faults."""
    __tracebackhide__ = True
    arguments = setting.arguments
    source, partitions = _source(setting)
    places = setting.places()
    view = View.parse(list(places), arguments.ignore, arguments.last_value, as_set=False)
    runs = Runs(setting.settings(source.topics, view))
    setup = Setup(
        driver=setting.driver(runs),
        runs=runs,
        restart=partial(setting.restart, _cleaner(setting, partitions)),
        partitions=partitions,
        source=source,
        request=inputs.sender(arguments.load_command, arguments.timeout_s, setting.shell)
        if arguments.load_command
        else None,
        places=places,
        read=setting.read,
        dead_letters=setting.dead_letters if arguments.dead_letters else None,
        other_places=list if arguments.dead_letters else setting.other_places,
        view=view,
    )

    def begin() -> Experiment:
        __tracebackhide__ = True
        first = _experiment(setup, setting, setting.announce)
        if first.check.can_fail or arguments.load or arguments.load_command or arguments.key is not None:
            return first
        # The default keys repeat, so the test's own load may be the reason why later results overwrite a loss.
        own_keys = inputs.generated({topic: setting.generated(topic, OWN_KEY) for topic in source.topics})
        of_first = setup.driver.check
        with suppress(NotProcessed):
            if (second := _experiment(setup._replace(source=own_keys), setting, lambda *_: None)).check.can_fail:
                return second
        setup.driver.check = of_first
        return first

    return setup.driver, begin


def _experiment(setup: Setup, setting: Setting, announce: Callable[[ProgramState, Speed], None]) -> Experiment:
    """Each experiment has a history of its own."""
    __tracebackhide__ = True
    arguments, baseline, setup = setting.arguments, Baseline(), setup._replace(runs=Runs(setup.driver.settings))

    def probe(task: Task) -> Outcome:
        __tracebackhide__ = True
        outcome = Probe(setup, baseline, task).run()
        announce(
            baseline.state, Speed(baseline.start_s, baseline.work_s, baseline.has_timer, 2 * QUIET_S, len(task.items))
        )
        setting.invariants.check(setup.driver, task.name, has_faults=False)
        return outcome

    def run(task: Task) -> Outcome:
        __tracebackhide__ = True
        outcome = Trial(setup, baseline, task).run()
        if task.checks_invariants:  # before the rules ask for the next run, which resets the state
            faults = f", {when(outcome.struck)}" if outcome.struck else ""
            setting.invariants.check(setup.driver, task.name + faults)
        return outcome

    runner = Runner(baseline, probe, run)
    check = EqualityCheck(runner, setup.source, setup.view, arguments.timeout_s, arguments.allow, arguments.required)
    last_outage = partial(_last_outage, setup.driver, arguments)
    experiment = Experiment(
        check, arguments.records, setup.driver.deadline, setting.forecast.outages, setup.driver.repeats, last_outage
    )
    try:
        experiment.begin(setup.places)
    except BegunTooEarly:  # it comes at most once for each command
        return _experiment(setup, setting, announce)
    return experiment


def _source(setting: Setting) -> tuple[Source, dict[str, int]]:
    """Return the input, and the partitions of its topics."""
    __tracebackhide__ = True
    arguments = setting.arguments
    topics = [setting.kafka.real_name(one) for one in arguments.topics]
    if arguments.load_command:
        return inputs.requests(), {}
    if not arguments.load:
        loads = {one: setting.generated(one) for one in topics}
        return inputs.generated(loads), {one: setting.partitions(one) for one in topics}
    files = [inputs.File(path, topics[0] if len(topics) == 1 else None) for path in arguments.load]
    partitions = {one: setting.partitions(one) for file in files for one in file.topics}
    for file in files:
        partitions |= file.partitions
    if empty := [one for one in topics if one not in partitions]:
        raise ValueError(
            f"the load has no records for {empty[0]}, only for {', '.join(partitions)}: add some, or leave that topic out"
        )
    return inputs.of_files(files, partitions), partitions


def _cleaner(setting: Setting, of_input: Mapping[str, int]) -> Callable[[], None]:
    """Return the function that takes Kafka back to this moment, but without groups and without the topics that programs have created."""
    configs = setting.kafka.topic_configs()
    for topic in of_input:  # old records of a backup would be deleted
        configs[topic] = {"retention.ms": "-1"} | configs.get(topic, {})
    for topic in map(setting.kafka.real_name, setting.arguments.written_topics):
        configs.setdefault(topic, {})
    partitions = {topic: of_input.get(topic) or setting.ask("partitions", topic) or -1 for topic in configs}
    records = [record for topic in configs for record in setting.read(topic)]

    def clean() -> None:
        if not setting.ask("clean"):
            raise Interrupted(
                "Kafka cannot be emptied, because a consumer of the previous run is still in its group: stop that consumer"
            )
        for topic, config in configs.items():
            setting.ask("create_topic", topic, partitions[topic], config)
        produce(setting.ask, records)

    return clean


def decoder(registry: str | None) -> Callable[[str, Record], Record]:
    """Return the function that turns Avro and Protobuf into JSON, so that their fields have names. Without it, bytes are compared."""
    if registry is None:
        return lambda _topic, record: record
    from tautolog.client.schemas.decoder import Decoder  # noqa: PLC0415  # few tests need it
    from tautolog.client.schemas.registry import Registry  # noqa: PLC0415  # same

    try:
        schemas = Decoder(Registry(registry))
    except InvalidInput:  # the extra is not installed
        return lambda _topic, record: record

    def decoded(topic: str, record: Record) -> Record:
        with suppress(InvalidInput):
            if key := schemas.key(topic, record.key, record.headers):
                record = record._replace(key=key.json.encode())
        with suppress(InvalidInput):
            if value := schemas.value(topic, record.value, record.headers):
                record = record._replace(value=value.json.encode())
        return record

    return decoded
