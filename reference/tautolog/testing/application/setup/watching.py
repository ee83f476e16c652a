"""Observes one start of a program without faults, until it works or it is clear why it does not."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable, Collection, Sequence
from typing import Final

from tautolog.client.backlog import Standing
from tautolog.core.metadata import names
from tautolog.history.consumption import Event, actor_prefix, command_of, is_clean_exit
from tautolog.local.programs.contacts import Contacts
from tautolog.local.programs.faults import read_dependencies
from tautolog.testing.application.servers import undeclared
from tautolog.testing.application.setup import diagnosis
from tautolog.testing.application.setup.processes import Processes
from tautolog.testing.application.setup.service import OwnKafka, Service
from tautolog.testing.application.shell import REGISTRY

POLL_S: Final = 0.1
START_POLL_S: Final = 0.3
"""A look needs CPU time, which a starting program must not lack."""
SETTLE_S: Final = 2.0
"""How long a program that reads must do nothing new before it counts as started, because it may start further consumers."""
CREATION_S: Final = 4.0
"""How long a program gets to create a topic that it has asked for."""
IDLE_S: Final = 10.0
"""A program that has done nothing new for this time, and does not compute, has finished its start."""
MOST_ENDS: Final = 2


class Trouble(Exception):  # noqa: N818  # it is a finding, and no error of the test
    """The program does not get to its work. The message says why, and has the evidence."""


class Watch:
    """Starts the program of a service. Each method that waits raises `Trouble`. `show` gets the progress."""

    def __init__(self, service: Service, kafka: OwnKafka, show: Callable[[str], None]) -> None:
        self.kafka = kafka
        self.began = self.changed_at = time.monotonic()
        self.program = service.program(kafka)
        self.program.start_again()
        self.processes = Processes(self.program.log)
        self.contacts = Contacts()
        self.backlog: list[Standing] = []
        self.events: list[Event] = []
        self.servers: list[str] = []
        """The servers to which the program connects, apart from the test's own servers and the program's other commands."""
        self.is_traced = False
        """Whether `servers` includes those with short connections."""
        self.exits_when_idle = False
        self.start_s = 0.0
        self.stage = "at its start"
        self.missing: dict[str, float] = {}
        """The topics that the program has asked for, and that nobody creates, each with the time of the first question."""
        self._service, self._show = service, show
        self._position = 0
        self._inputs: list[str] = []
        """The topics whose ends a batch reader may ask for, in the place of a fetch."""
        self._facts: object = None

    @property
    def reads(self) -> list[str]:
        """The topics that the program fetches."""
        return sorted({standing.topic for standing in self.backlog if standing.is_read})

    @property
    def written(self) -> list[str]:
        """The topics to which it has produced."""
        return sorted({event.text for event in self.events if event.kind == "produced"})

    @property
    def unknown_topics(self) -> list[str]:
        """The topics that did not exist when the program asked for them, and that it has not tried to create."""
        asked = (topic for topic in self.contacts.unknown_topics if topic not in self.contacts.created)
        return [topic for topic in asked if topic not in names.INTERNAL and not names.problem(topic)]

    @property
    def late_topics(self) -> list[str]:
        """The topics in `unknown_topics` that the test has not created for the program."""
        return [topic for topic in self.unknown_topics if topic not in self._service.topics]

    @property
    def port(self) -> int:
        """The port of the test's broker."""
        return int(self.kafka.bootstrap.rpartition(":")[2])

    def starts_at_end(self) -> bool:
        """Whether the program seems to have `auto.offset.reset=latest`."""
        return bool(self.kafka.ask("programs.state", str(self.program.log))["starts_at_end"])

    def has_skipped(self) -> bool:
        """Whether a consumer has begun after the first record of a partition."""
        return any(offset > 0 for *_, offset in self.kafka.ask("programs.state", str(self.program.log))["reads"])

    def has_missed_input(self) -> bool:
        """Whether the program was taken for a batch reader, but has skipped the sample, or has not fetched it."""
        return bool(self._inputs) and (self.has_skipped() or not self.reads)

    def fixed_partitions(self) -> int:
        """Return how many partitions a program without a group reads if it leaves out the later ones, or else 0."""
        usual = self._service.partitions
        topics = {topic for topic in self.reads if self.kafka.ask("partitions", topic) == usual}
        read = {place.partition for place in self.backlog if place.topic in topics}
        return len(read) if not self.contacts.groups and len(read) < usual and read == {*range(len(read))} else 0

    def look(self) -> None:
        """Wait a little, and note what the program has done."""
        time.sleep(POLL_S if self.start_s else START_POLL_S)
        kafka, now = self.kafka, time.monotonic()
        self._show(f"watching the program {self.stage}: {now - self.began:.0f} s")
        self.processes.look()
        # The contacts are read last, so that they have each attempt of which the broker has complained.
        complaints, self.contacts = kafka.complaints(), kafka.contacts()
        servers, self.is_traced = kafka.ask("programs.servers", str(self.program.log))
        self.servers = undeclared(
            servers, read_dependencies(self._service.dependencies), self._service.env.get(REGISTRY)
        )
        actors = [actor_prefix(name) for name in self._service.commands]
        self.backlog = [Standing(*fields) for fields in kafka.ask("backlog", self._inputs, actors)]
        self._position, events = kafka.ask("programs.events", self._position)
        self.events += (event for event in map(Event._make, events) if event.actor.startswith(tuple(actors)))
        missing = (topic for topic in self.unknown_topics if not kafka.ask("partitions", topic))
        self.missing = {topic: self.missing.get(topic, now) for topic in missing}
        ends = self._failures()
        read = {standing[:2] for standing in self.backlog if standing.is_read}
        facts = read, bool(self.contacts.connections), self.contacts.groups, set(self.processes.ports), len(ends)
        if facts != self._facts:
            self._facts, self.changed_at = facts, now
        self._require_working(ends, complaints, now)

    def _failures(self) -> list[Event]:
        """Return the exits, apart from the clean exits of a consumer, which has only run out of records."""
        ends = [event for event in self.events if event.kind == "ended"]
        commands = self.kafka.ask("programs.state", str(self.program.log))["commands"] if ends else {}
        failures = [end for end in ends if not (is_clean_exit(end) and commands[command_of(end.actor)]["has_fetched"])]
        self.exits_when_idle = len(failures) < len(ends)
        return failures

    def _require_working(self, ends: Sequence[Event], complaints: Sequence[str], now: float) -> None:
        if others := diagnosis.other_kafkas(self.servers):
            raise self.trouble(
                f"the program has connected to {others[0]}, which may be a real Kafka, so it was stopped. {diagnosis.ADDRESS} "
                f"If that server is no Kafka, name it with --dependency NAME={others[0]}."
            )
        if text := diagnosis.refused_at_once(self.contacts, complaints, has_login=self._service.has_login):
            raise self.trouble(text)
        if self.missing and (ends or now > min(self.missing.values()) + CREATION_S):
            raise self.trouble(f"the program asks for topics that do not exist: {', '.join(self.missing)}.")
        for name, times in Counter(command_of(event.actor) for event in ends).items():
            if times >= MOST_ENDS * self._service.instances:
                last = next(event for event in reversed(ends) if command_of(event.actor) == name)
                raise self._ended(last, ", again and again")

    def _ended(self, end: Event, how_often: str = "") -> Trouble:
        """Most programs end for a reason that is in their last lines, so these come before the advice about the address."""
        lines = [f"{command_of(end.actor)} {end.text} {self.stage}{how_often}.", *self.evidence(end.actor)]
        if not self.contacts.connections:
            lines.append(f"If it has ended because it has not found Kafka: {diagnosis.ADDRESS}")
        elif is_clean_exit(end):
            lines.append(
                "It has never fetched. If it exits when it is idle, let it wait long enough to join its group."
            )
        if self.contacts.connections and not (self._service.topics or self.backlog or self.start_s):
            lines.append(diagnosis.NEEDS_TOPIC)  # a program that lists all topics does not show which one it misses
        return Trouble("\n".join(lines))

    def trouble(self, text: str) -> Trouble:
        """Return a finding with its evidence."""
        return Trouble("\n".join([text, *self.evidence()]))

    def evidence(self, ended: str = "") -> list[str]:
        """Return the broker's reasons, and the program's last lines, or those of the run that has `ended`."""
        output = self.program.output
        return [
            *diagnosis.registry_advice(output, has_registry=REGISTRY in self._service.env),
            *diagnosis.reasons(self.contacts, self.kafka.complaints()),
            *diagnosis.last_lines(output, ended),
        ]

    def until_started(
        self, topics: Collection[str], timeout_s: float, *, is_patient: bool, must_fetch: bool = False
    ) -> None:
        """Wait until the program reads, or listens for requests. It must read `topics`.

        If the wait `is_patient`, a program that is not ready gets the whole timeout, even if it only sleeps.
        Unless it `must_fetch`, it is enough after `IDLE_S` that it asks for the ends of its partitions again and again.
        """
        while True:
            self.look()
            now = time.monotonic()
            quiet_s, idle_s = now - self.changed_at, now - max(self.changed_at, self.processes.busy_at)
            reads_all = (
                self.backlog and all(standing.is_read for standing in self.backlog) and {*topics} <= {*self.reads}
            )
            if reads_all and not self.missing and (idle_s >= SETTLE_S or quiet_s >= 3 * SETTLE_S):
                break
            is_late = now > self.began + timeout_s
            if (is_late or quiet_s >= IDLE_S) and not must_fetch and self._is_batch_reader(topics):
                break
            # Some clients do not ask again, and a port for health checks must not make such a consumer look like a web service.
            if self.late_topics and not self.reads and quiet_s >= IDLE_S:
                raise self.trouble(
                    f"the program has read nothing since it asked for topics that did not exist: {', '.join(self.late_topics)}. Name its input with --topic."
                )
            if is_late or idle_s >= IDLE_S:
                try:
                    self._require_input(topics, now - self.began)
                    break
                except Trouble:
                    if is_late or not is_patient:
                        raise
        self.start_s = self.changed_at - self.began

    def _is_batch_reader(self, topics: Collection[str]) -> bool:
        """Whether the program waits for records before it fetches. Ask only after a wait for its fetches."""
        if self.reads:
            return False
        inputs = list(topics or self._service.topics)
        actors = [actor_prefix(name) for name in self._service.commands]
        backlog = [Standing(*fields) for fields in self.kafka.ask("backlog", inputs, actors)]
        polled = {standing.topic for standing in backlog if standing.is_only_polled}
        if not polled or not polled.issuperset(topics):
            return False
        self._inputs, self.backlog = sorted(polled), backlog
        return True

    def until_reading(self, topics: Collection[str], timeout_s: float) -> None:
        """Wait for the consumers of a web service. They may start only with its first request, so an idle program ends the wait too."""
        while not ({*topics} <= {*self.reads} and all(standing.is_read for standing in self.backlog)):
            self.look()
            if time.monotonic() > min(self.began + timeout_s, max(self.changed_at, self.processes.busy_at) + IDLE_S):
                return

    def require_foreign_topics(self) -> None:
        """Raise if the program reads only topics that it has created, because its real input may have come too late for it."""
        late = [topic for topic in self.late_topics if topic not in self.written]
        if late and self.reads and {*self.reads} <= {*self.contacts.created}:
            raise self.trouble(
                f"the program reads only its own topics, and has asked for others that did not exist: {', '.join(late)}. Name its input with --topic."
            )

    def _require_input(self, topics: Collection[str], waited_s: float) -> None:
        longer = "If it needs longer for its start, give --start-timeout SECONDS."
        advice = f"If its address is wrong: {diagnosis.ADDRESS} {longer}"
        self.require_connection(f" in {waited_s:.0f} s", advice if topics else f"{diagnosis.FIRST_INPUT} {advice}")
        if not self.reads and (assigned := sorted({standing.topic for standing in self.backlog})):
            raise self.trouble(
                f"the program has got partitions of {', '.join(assigned)}, but has not fetched from them in {waited_s:.0f} s. "
                f"{diagnosis.OLD_CLIENT} {longer}"
            )
        if unread := sorted({*topics} - {*self.reads}):
            others = f"It reads {', '.join(self.reads)}." if self.reads else f"{longer} {diagnosis.OLD_CLIENT}"
            raise self.trouble(f"the program has not fetched from {', '.join(unread)} in {waited_s:.0f} s. {others}")
        if not self.reads and self.contacts.groups:
            raise self.trouble(
                f"the program has joined the group {self.contacts.groups[0]}, but reads no topic. If it subscribes to a pattern, or "
                f"only to topics that exist, name one with --topic. {diagnosis.OLD_CLIENT}"
            )
        if not self.reads and not self.processes.ports:
            raise self.trouble(
                f"the program has connected, but in {waited_s:.0f} s it has read no topic, and it listens at no port. If it reads only "
                f"topics that exist, name one with --topic. If its input is a table or a file, fill that with --load-command. {longer}"
            )

    def require_connection(self, when: str, advice: str) -> None:
        """Raise if nobody has connected to the broker. Silence does not show that the address is wrong."""
        if not self.contacts.connections:
            if ends := [event for event in self.events if event.kind == "ended"]:
                raise self._ended(ends[-1])
            seen = f" It has connected to {', '.join(self.servers)}." if self.servers else ""
            raise self.trouble(f"the program has not connected to the broker of the test{when}.{seen} {advice}")
