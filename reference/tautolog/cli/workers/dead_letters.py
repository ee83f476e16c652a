"""`tautolog dead-letters`: list, show, redrive and discard the messages of a dead-letter topic.

The headers of a dead letter (KIP-1191) name its source. To redrive a dead letter means to send it back to its source partition,
with its key, value, headers and id. A worker recognises the id and processes the message once, even if it is redriven several
times. The dead letter stays in its topic, and only its state changes.
"""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Iterator
from typing import Any, Final

import click

from tautolog.cli import printing
from tautolog.cli.errors import Usage
from tautolog.cli.interrupts import sigterm_as_ctrl_c
from tautolog.cli.remote import cluster_options
from tautolog.client.cluster import Cluster
from tautolog.client.dead_letter import UNKNOWN, DeadLetterRecord
from tautolog.client.errors import Failed
from tautolog.client.letters.marking import marker, why_not_discarded
from tautolog.client.letters.sending_back import Choice, Sent, Verdict, rounds, send_back
from tautolog.client.letters.states import DISCARDED, OPEN, STATES
from tautolog.client.link import CHANGE_MS, connect
from tautolog.client.reading.dead_letters import LetterSelection
from tautolog.client.reading.fetching import Gaps
from tautolog.client.redriving import NotRedrivable, Redrive, Sources
from tautolog.common.garbage import rare_collections

COLUMNS: Final = ("partition", "offset", "source", "group", "attempts", "key", "reason", "state")


def selection(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the options that select dead letters. The command gets them as one `selected` argument."""

    def wrapped(
        offset: int | None, partition: int | None, filters: tuple[str, ...], states: tuple[str, ...], **kwargs: Any
    ) -> None:
        wanted = {}
        for text in filters:
            name, equals, pattern = text.partition("=")
            if not equals:
                raise Usage(f"--filter {text!r} is not FIELD=PATTERN")
            wanted[name] = pattern
        selected = LetterSelection(offset, partition, wanted, Gaps(printing.problem), states)
        command(selected=selected, **kwargs)
        selected.gaps.fail_if_any()

    wrapped.__doc__ = command.__doc__
    wrapped.__name__ = command.__name__
    wrapped.__click_params__ = getattr(command, "__click_params__", [])  # type: ignore[attr-defined]  # where click keeps options until a command is made
    for option in (
        click.option("--json", "as_json", is_flag=True, help="Print one JSON object for each dead letter."),
        click.option(
            "--filter",
            "filters",
            metavar="FIELD=PATTERN",
            multiple=True,
            help="Only dead letters whose source topic, group, key, reason or header matches, as in reason='*timeout*'. Repeatable.",
        ),
        click.option(
            "--state",
            "states",
            type=click.Choice(STATES),
            multiple=True,
            help="Only dead letters in this state. Repeatable.",
        ),
        click.option("--partition", type=click.IntRange(0), help="Only this partition of TOPIC."),
        click.option("--offset", type=click.IntRange(0), help="Only the dead letter at this offset of TOPIC."),
    ):
        wrapped = option(wrapped)
    return wrapped


@click.group("dead-letters")
def dead_letters() -> None:
    """List, show, redrive and discard messages that no handler could process."""


@dead_letters.command("list")
@click.argument("topic")
@selection
@cluster_options
def list_(topic: str, *, cluster: Cluster, selected: LetterSelection, as_json: bool) -> None:
    """List the dead letters in TOPIC.

    The columns are partition, offset, source, group, attempts, key, reason and state. A letter is open until it is
    redriven or discarded.
    """
    found = selected.read(cluster, topic)
    with rare_collections():
        if as_json:
            printing.many_lines(map(DeadLetterRecord.json_line, found))
        else:
            printing.show(COLUMNS, map(DeadLetterRecord.row, found))


@dead_letters.command()
@click.argument("topic")
@selection
@cluster_options
def show(topic: str, *, cluster: Cluster, selected: LetterSelection, as_json: bool) -> None:
    """Show dead letters in TOPIC with their values and headers."""
    for letter in selected.read(cluster, topic):
        if as_json:
            printing.json_line(letter.document())
            continue
        for name, value in letter.document().items():
            printing.line(f"{name:<10} {value if isinstance(value, str) else json.dumps(value, ensure_ascii=False)}")


@dead_letters.command()
@click.argument("topic")
@selection
@click.option("--all", "everything", is_flag=True, help="Redrive every open dead letter in TOPIC.")
@click.option(
    "--rate", type=click.FloatRange(0, min_open=True), metavar="N", help="Send at most N messages per second."
)
@click.option(
    "--allow-topic",
    "allowed",
    metavar="SOURCE",
    multiple=True,
    help="Trust dead letters that name this source topic, even if the source cannot be confirmed. Repeatable.",
)
@click.option(
    "--to-all-groups",
    is_flag=True,
    help="Deliver the messages to workers in all groups, not only the group in which they failed.",
)
@click.option(
    "--superseded",
    type=click.Choice(["skip", "send"]),
    help="Skip the letters that have a later record with their key, or send all without reading their source. "
    "By default they are named, and skipped only if the source is compacted.",
)
@click.option("--dry-run", is_flag=True, help="Print what would be sent, and send nothing.")
@cluster_options
@sigterm_as_ctrl_c()
def redrive(
    topic: str,
    *,
    cluster: Cluster,
    selected: LetterSelection,
    as_json: bool,
    everything: bool,
    rate: float | None,
    allowed: tuple[str, ...],
    to_all_groups: bool,
    superseded: Choice,
    dry_run: bool,
) -> None:
    """Send dead letters in TOPIC back to their source topics.

    --all and --filter take only open letters, unless --state is given. The states are kept in the topic TOPIC.state.

    Each message keeps its id, so a worker processes it once, however often it is redriven. Workers in other groups skip it.

    The source topic comes from a header, which anyone who can write to TOPIC could forge. A dead letter is therefore sent only if TOPIC
    is named SOURCE.dead, if the cluster confirms the source, or with --allow-topic.
    """
    has_named_states = bool(selected.states)
    _choose_states(selected, "redrive", everything=everything)
    report = _Report(as_json=as_json, dry_run=dry_run, choice=superseded)
    letters = selected.read(cluster, topic)
    with rare_collections(), connect(cluster, CHANGE_MS) as link:
        checked = report.checked(letters, Sources(link, allowed, all_groups=to_all_groups))
        letter_rounds = rounds(link, checked, superseded, report.progress)
        if dry_run:
            for letter_round in letter_rounds:
                for verdict in letter_round.verdicts():
                    report.add(verdict)
            sent = Sent({}, [])
        else:
            sent = send_back(link, topic, letter_rounds, report.add, rate)
    if not as_json:
        for name, number in sent.counts.items():
            printing.line(f"redrove {printing.count(number, 'message')} to {name}")
    if not report.letters:
        _say_none(selected, topic, err=as_json or dry_run)
    failures = sent.failures + report.failures(topic)
    if (unknown := selected.passed_over[UNKNOWN]) and not has_named_states:
        failures.append(f"{printing.count(unknown, 'letter')} of {topic} may still be open")
    if failures:
        raise Failed("; ".join(failures))


@dead_letters.command()
@click.argument("topic")
@selection
@click.option("--all", "everything", is_flag=True, help="Discard every open dead letter in TOPIC.")
@click.option("--dry-run", is_flag=True, help="Print what would be discarded, and change nothing.")
@cluster_options
@sigterm_as_ctrl_c()
def discard(
    topic: str, *, cluster: Cluster, selected: LetterSelection, as_json: bool, everything: bool, dry_run: bool
) -> None:
    """Mark dead letters in TOPIC as discarded, so that `redrive --all` leaves them out.

    Nothing is deleted: `redrive --state discarded` can still send them. --all and --filter take only open letters,
    unless --state is given. A letter that was redriven keeps that state.
    """
    _choose_states(selected, "discard", everything=everything)
    number = 0
    refused = 0
    letters = selected.read(cluster, topic)
    with connect(cluster, CHANGE_MS) as link, marker(link, topic, DISCARDED) as marks:
        for letter in letters:
            number += 1
            if problem := why_not_discarded(letter):
                printing.problem(problem)
                refused += 1
                continue
            if not dry_run:
                marks.prepare()
                marks.add(letter)
            if as_json:
                printing.json_line(letter.document())
            elif dry_run:
                printing.line(f"{letter.place} would be discarded")
    if not number:
        _say_none(selected, topic, err=as_json or dry_run)
    elif not as_json and not dry_run:
        printing.line(f"discarded {printing.count(marks.marked, 'dead letter')} of {topic}")
    failures = marks.conflicts()
    if refused:
        failures.append(f"{printing.count(refused, 'dead letter')} of {topic} cannot be discarded")
    if failures:
        raise Failed("; ".join(failures))


def _choose_states(selected: LetterSelection, verb: str, *, everything: bool) -> None:
    """Require a selection. It has only open letters, unless it names a state or one letter."""
    is_narrowed = selected.offset is not None or bool(selected.filters)
    is_missing = not (everything or is_narrowed or selected.states)
    if is_missing or (everything and is_narrowed):
        raise Usage(f"say which dead letters to {verb}: give --offset or --filter, or else --all")
    if not selected.states:
        selected.states = (OPEN,) if selected.offset is None else STATES


def _say_none(selected: LetterSelection, topic: str, *, err: bool) -> None:
    others = ", and ".join(f"--state {state} selects {number}" for state, number in selected.passed_over.items())
    printing.line(f"{topic} has no such dead letter" + (f"; {others}" if others else ""), err=err)


class _Report:
    """Says what happens to each letter of a redrive, and counts those that are not sent."""

    def __init__(self, *, as_json: bool, dry_run: bool, choice: Choice) -> None:
        self.letters = 0
        self._as_json = as_json
        self._dry_run = dry_run
        self._choice = choice
        self._refused = 0
        self._skipped = 0
        self._unchecked: set[str] = set()
        self._progress_due = time.monotonic() + printing.STATUS_SECONDS

    def checked(self, letters: Iterator[DeadLetterRecord], sources: Sources) -> Iterator[Redrive]:
        """Leave out the dead letters that cannot be sent, and say why. One of them must not hold back the others."""
        for letter in letters:
            self.letters += 1
            try:
                yield sources.check(letter)
            except NotRedrivable as error:
                printing.problem(error.message)
                self._refused += 1

    def progress(self, source: str, left: int) -> None:
        if time.monotonic() >= self._progress_due:
            self._progress_due = time.monotonic() + printing.STATUS_SECONDS
            reading = f"reading {source} for later records, with {printing.count(left, 'offset')} left"
            printing.problem(f"{reading}; --superseded send does without")

    def add(self, verdict: Verdict) -> None:
        letter = verdict.redrive.letter
        if verdict.superseded:
            outcome = "is skipped" if verdict.is_skipped else "is superseded"
            printing.problem(f"{letter.place} {outcome}: {verdict.superseded}")
        if verdict.unchecked and letter.source not in self._unchecked:
            self._unchecked.add(letter.source)
            printing.problem(f"it is unknown which letters have later records in {letter.source}: {verdict.unchecked}")
        if verdict.is_skipped:
            was_wanted = self._choice == "skip" and not verdict.unchecked
            if not was_wanted:
                self._skipped += 1
        elif self._as_json:
            printing.json_line(letter.document() | {"superseded": verdict.superseded})
        elif self._dry_run:
            printing.line(f"{letter.place} would go to {letter.source}:{letter.partition}")

    def failures(self, topic: str) -> list[str]:
        failures = []
        if self._refused:
            failures.append(f"{printing.count(self._refused, 'dead letter')} of {topic} cannot be redriven")
        if self._skipped:
            skipped = f"skipped {printing.count(self._skipped, 'dead letter')} of {topic}"
            advice = "use dead-letters discard, or add --superseded send"
            failures.append(f"{skipped}, because an old value could replace a newer one: {advice}")
        return failures
