"""Starts a program as often as it takes to know it: until it finds its broker and its topics, and then twice with the sample.

Each start has a new broker. The reset runs before each start, but only if the user has written one.

`proposed_input` chooses the input among the topics that the program reads. If two to six candidates remain, each gets
the sample in turn.
"""

from __future__ import annotations

import os
import re
import secrets
import time
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

import attrs

from tautolog.common.text import count
from tautolog.core.metadata import names
from tautolog.local.programs.state import TRACE
from tautolog.testing.application.servers import is_free, split
from tautolog.testing.application.setup import diagnosis
from tautolog.testing.application.setup.findings import id_field, keeps_state
from tautolog.testing.application.setup.sampling import RECORDS, Sample, Sampled, Sampling
from tautolog.testing.application.setup.service import Service
from tautolog.testing.application.setup.watching import Trouble, Watch
from tautolog.testing.application.shell import CommandFailed

MOST_STARTS: Final = 6
START_S: Final = 120.0
"""How long the first start may take, unless the user has set a timeout for the start."""
_AFTER_ERRORS: Final = re.compile(r"(?i)(?<![a-z])(retry|retries|dlq|dlt|dead.?letters?)(?![a-z])")


@attrs.define
class Survey:
    """What the starts of a program have shown. `service` and `sample` are those of the last start."""

    service: Service
    sample: Sample
    trouble: str = ""
    log: Path | None = None
    missing: list[str] = attrs.field(factory=list)
    """The topics that the program needs, and does not create."""
    reads: list[str] = attrs.field(factory=list)
    own_partitions: dict[str, int] = attrs.field(factory=dict)
    """The number of partitions of each topic that the program has created."""
    fixed_partitions: int = 0
    """How many partitions of a topic the program reads, if it leaves out the others."""
    joins_late: bool = False
    """Whether a consumer has skipped the first records of the sample."""
    ports: list[int] = attrs.field(factory=list)
    servers: list[str] = attrs.field(factory=list)
    is_traced: bool = False
    """Whether `servers` includes those with short connections."""
    not_input: dict[str, str] = attrs.field(factory=dict)
    """The topics that a trial with the sample has ruled out as the input, each with the reason."""
    has_connected: bool = False
    has_group: bool = False
    has_committed: bool = False
    exits_when_idle: bool = False
    mechanism: str = ""
    user: str = ""
    start_s: float = 0.0
    starts_at_end: bool = False
    runs: list[Sampled] = attrs.field(factory=list)
    notices: list[str] = attrs.field(factory=list)
    evidence: list[str] = attrs.field(factory=list)
    reasons: list[str] = attrs.field(factory=list)
    """The part of the evidence that says what the broker has refused."""

    @property
    def never_commits(self) -> bool:
        """Whether the program reads without a group, or has processed the sample without a commit."""
        has_worked = self.has_results and bool(self.runs[0].sent)
        return bool(self.reads) and not self.has_committed and (has_worked or not self.has_group)

    @property
    def has_results(self) -> bool:
        """Whether the sample has added anything to the places of the results, or without such places, to any output."""
        outputs = self.runs[0].outputs if self.runs else []
        return any(output.results for output in [output for output in outputs if output.is_chosen] or outputs)


def inputs_among(reads: Sequence[str], groups: Sequence[str]) -> list[str]:
    """Leave out the topics that a program seems to fill itself, because they are named after another topic or after its group.

    >>> inputs_among(["orders", "orders-retry-0", "shop-count-repartition", "payments"], ["shop"])
    ['orders', 'payments']
    """
    found = [topic for topic in reads if not any(topic != other and other in topic for other in reads)]
    return [topic for topic in found if not any(topic.startswith(f"{group}-") for group in groups)] or found


def proposed_input(
    reads: Sequence[str], groups: Sequence[str], created: Collection[str], state: Collection[str] = ()
) -> list[str]:
    """Leave out the internal topics, with the strongest evidence first, as long as others remain.

    The topics with its `state` are those that a program has written without any input, or has created as compacted. It writes retries
    and dead letters only after an error, and may have `created` its input too. So only their names can tell these apart.
    """
    found = [topic for topic in reads if topic not in state] or list(reads)
    found = inputs_among([topic for topic in found if not _AFTER_ERRORS.search(topic)] or found, ())
    return inputs_among([topic for topic in found if topic not in created] or found, groups)


class Surveyor:
    """Fills a `Survey`. `say` gets a sentence for each new start, and `show` the progress."""

    def __init__(self, survey: Survey, folder: Path, say: Callable[[str], None], show: Callable[[str], None]) -> None:
        self._survey, self._folder, self._say, self._show = survey, folder, say, show
        self._starts = self._failures = 0
        self._watch: Watch | None = None
        self._ever_read: set[str] = set()
        # Without a reset, a program that remembers its ids would skip the sample of an earlier survey.
        self._skipped = 0 if survey.sample.reset else int(time.time()) % 3600 * 25 + 1000

    def run(self) -> None:
        """Start the program until all is known, or until only the user can help."""
        survey = self._survey
        while True:
            knew_late_join = survey.joins_late
            try:
                self._start(survey.service)
            except Trouble as trouble:
                survey.trouble = str(trouble)
                self._failures += 1
                if self._failures >= MOST_STARTS or not self._learn():
                    return
            else:
                survey.trouble = ""
                if 0 < survey.fixed_partitions < survey.service.partitions:
                    survey.service = attrs.evolve(survey.service, partitions=survey.fixed_partitions)
                    self._start_over(f"with {count(survey.fixed_partitions, 'partition')}, because it reads no others")
                elif survey.joins_late and not knew_late_join:
                    self._start_over("to send the sample only after its consumer has joined")
                elif self._needs_second_run():
                    self._say("starting it again with the same sample, to see which fields vary")
                else:
                    return

    def _start_over(self, how: str) -> None:
        """Discard the runs so far, because the program has not seen the whole sample in them."""
        self._say(f"starting it again {how}")
        self._survey.runs.clear()
        self._skipped += 0 if self._survey.sample.reset else RECORDS

    def _start(self, service: Service) -> None:
        survey, sample = self._survey, self._survey.sample
        with self._started(service) as watch:
            is_guess = not (sample.topics or sample.load or sample.load_command)
            if is_guess:
                watch.require_foreign_topics()
                contacts, created = watch.contacts, {*watch.contacts.created, *survey.own_partitions}
                topics = proposed_input(watch.reads, contacts.groups, created, {*watch.written, *contacts.compacted})
                sample = attrs.evolve(sample, topics=topics)
            if sample.value is not None and not sample.topics:
                raise watch.trouble("the program reads no topic, so it cannot get `value`. Give --load-command.")
            if not (is_guess and sample.has_input and 1 < len(sample.topics) <= MOST_STARTS):
                survey.sample = sample
                if sample.has_input:
                    survey.runs.append(self._send(sample, watch))
                survey.fixed_partitions = watch.fixed_partitions() or survey.fixed_partitions
                survey.joins_late |= watch.has_missed_input()
                if sample.load_command:
                    survey.joins_late |= watch.has_skipped()
                    # A consumer that has missed its topic may back off for seconds, at each start of the test.
                    self._provide([topic for topic in watch.late_topics if topic in watch.reads])
                return
        survey.sample = attrs.evolve(sample, topics=self._try_each(sample.topics))
        self._start(service)

    def _send(self, sample: Sample, watch: Watch) -> Sampled:
        sampling = Sampling(self._survey.service, sample, watch, self._skipped)
        return sampling.run(sample.start_timeout_s or START_S, is_reversed=bool(self._survey.runs))

    def _try_each(self, topics: Sequence[str]) -> list[str]:
        """Send the sample to one topic at a time, and return the topics that behave like an input."""
        survey, reasons = self._survey, dict[str, str]()
        for topic in topics:
            if topic in reasons:
                continue
            self._say(f"starting it again with the sample only in {topic}, to see whether that is its input")
            try:
                with self._started(survey.service) as watch:
                    run = self._send(attrs.evolve(survey.sample, topics=[topic]), watch)
            except Trouble:
                reasons[topic] = "where the sample makes it fail"
            else:
                reasons |= {other: "which it fills itself" for other in watch.written if other != topic}
                may_be_hidden = (run.servers or survey.service.dependencies) and not survey.sample.commands
                if not may_be_hidden and all(output.results == [] for output in run.outputs):
                    reasons[topic] = "where the sample has no visible effect"
            self._skipped += 0 if survey.sample.reset else RECORDS
        survey.not_input = reasons
        return [topic for topic in topics if topic not in reasons] or list(topics)  # a join needs all its topics

    @contextmanager
    def _started(self, service: Service) -> Iterator[Watch]:
        sample = self._survey.sample
        self._starts += 1
        folder = self._folder / f"start-{self._starts}"
        folder.mkdir()
        of_load = {topic: file.partitions.get(topic) for file in sample.load_files() for topic in file.topics}
        topics = {**dict.fromkeys(sample.topics), **service.topics, **of_load}
        service = attrs.evolve(service, topics=topics, env={TRACE: os.environ.get(TRACE, "1"), **service.env})
        timeout_s = sample.start_timeout_s or START_S
        with service.kafka(folder) as kafka:
            if sample.reset is not None:
                try:
                    service.shell(kafka).run(sample.reset, "the reset command", sample.timeout_s)
                except CommandFailed as error:
                    if self._survey.runs:
                        raise
                    self._say(f"{error}. It may need tables that the program creates, but must work after a run.")
            watch = self._watch = Watch(service, kafka, self._show)
            try:
                if not sample.load_command:
                    is_late = self._survey.joins_late
                    is_patient = bool(sample.start_timeout_s) or is_late
                    watch.until_started(
                        [*sample.topics, *of_load], timeout_s, is_patient=is_patient, must_fetch=is_late
                    )
                else:
                    watch.until_reading(self._ever_read, timeout_s)
                yield watch
            finally:
                self._note(watch)

    def _note(self, watch: Watch) -> None:
        survey, kafka, contacts = self._survey, watch.kafka, watch.contacts
        survey.log, survey.reads, survey.ports = watch.program.log, watch.reads, sorted(watch.processes.ports)
        self._ever_read.update(watch.reads)
        survey.servers = sorted({*survey.servers, *watch.servers})
        survey.start_s = max(survey.start_s, watch.start_s)
        survey.mechanism, survey.user = contacts.mechanism, diagnosis.refused_user(kafka.complaints())
        survey.has_connected = bool(contacts.connections)
        survey.is_traced = watch.is_traced
        survey.has_group |= bool(contacts.groups) or contacts.asks_for_offsets
        survey.has_committed |= any(standing.committed >= 0 for standing in watch.backlog)
        survey.exits_when_idle |= watch.exits_when_idle
        survey.notices = list(dict.fromkeys([*survey.notices, *kafka.notices()]))
        survey.evidence = watch.evidence()
        survey.reasons = diagnosis.reasons(contacts, kafka.complaints())
        survey.starts_at_end |= watch.starts_at_end()
        counts = {topic: kafka.ask("partitions", topic) for topic in contacts.created if not names.problem(topic)}
        survey.own_partitions |= {topic: number for topic, number in counts.items() if number}

    def _learn(self) -> bool:
        """Change the service so that the next start gets further. Return False if only the user can do that."""
        survey, watch, service = self._survey, self._watch, self._survey.service
        assert watch is not None
        contacts = watch.contacts
        if diagnosis.other_kafkas(watch.servers):
            return False
        if contacts.mechanism in diagnosis.MECHANISMS and not service.has_login and not contacts.uses_tls:
            self._find_user()
            return False
        # A topic that the broker has created on request counts too, because some clients do not ask again.
        # The input comes first, because a program that has it may create its own topics, with the configs that they need.
        if late := inputs_among(watch.late_topics, contacts.groups):
            self._say(f"starting it again with the topics that it has asked for: {', '.join(late)}")
            self._provide(late)
            return True
        taken = [watch.port, *watch.processes.ports, *(split(server)[1] for server in watch.servers)]
        port = diagnosis.fixed_port(watch.program.output, taken)
        if port is not None and service.port is None and not contacts.connections and is_free(port):
            self._say(f"starting it again with the broker at port {port}, because its output names that port")
            survey.service = attrs.evolve(service, port=port)
            return True
        return False

    def _provide(self, topics: Sequence[str]) -> None:
        """Create these topics before each further start."""
        survey = self._survey
        survey.missing += topics
        survey.service = attrs.evolve(survey.service, topics={**survey.service.topics, **dict.fromkeys(topics)})

    def _find_user(self) -> None:
        """A client names its user only to a broker that expects a login."""
        self._say("starting it again with a broker that expects a login, to see its user")
        with suppress(Trouble):
            self._start(attrs.evolve(self._survey.service, login=("tautolog", secrets.token_hex())))

    def _needs_second_run(self) -> bool:
        """Only the comparison has fields that may vary. And without a reset, the state of the first run would make totals vary."""
        survey = self._survey
        if len(survey.runs) != 1 or (survey.sample.reset is None and keeps_state(survey.runs[0], survey.service)):
            return False
        [run] = survey.runs
        chosen = [output for output in run.outputs if output.is_chosen]
        choices = [chosen] if chosen else [[output] for output in run.outputs if output.results]
        return len(choices) > 1 or any(id_field(survey.sample, run.sent, outputs) is None for outputs in choices)
