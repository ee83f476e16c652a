"""The requests of the page that redrive or discard dead letters. Each checks all its letters before it changes one."""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from typing import Final

from tautolog.client.cluster import Cluster
from tautolog.client.dead_letter import DeadLetterRecord
from tautolog.client.errors import Failed
from tautolog.client.letters.marking import marker, why_not_discarded
from tautolog.client.letters.sending_back import Round, Verdict, send_back
from tautolog.client.letters.states import DISCARDED, OPEN, StateReader
from tautolog.client.link import CHANGE_MS, Link, connect
from tautolog.client.reading.totals import Row
from tautolog.client.redriving import NotRedrivable, Sources
from tautolog.common.text import count
from tautolog.console import fields, places

_log = logging.getLogger("tautolog.console")

READ_SECONDS: Final = 20.0
"""How long a page waits while the sources are searched for later records."""

_claimed: set[tuple[str, places.ShownPlace]] = set()
"""The letters that a running request changes, with their topics."""
_claimed_lock: Final = threading.Lock()


def redrive(cluster: Cluster, asked: Row) -> Row:
    """Send the dead letters at these `places` back. With `dry_run`, only return `notes` on the superseded ones."""
    topic = fields.text(asked, "topic")
    deadline = time.monotonic() + READ_SECONDS

    def progress(source: str, left: int) -> None:
        if time.monotonic() > deadline:
            raise Failed(
                f"{source} has {count(left, 'offset')} more than the console can read; the command has no limit"
            )

    dry_run = fields.flag(asked, "dry_run")
    with nullcontext() if dry_run else _claim(asked, "sent"), connect(cluster, CHANGE_MS) as link:
        letters = _letters(link, asked, "sent")
        sources = Sources(link)
        try:
            checked = Round(link, [sources.check(letter) for letter in letters], None, progress)
        except NotRedrivable as error:
            raise Failed(f"nothing was sent: {error.message}") from None
        deadline = time.monotonic() + READ_SECONDS
        verdicts = list(checked.verdicts())
        _refuse_skips(verdicts, "nothing was sent")
        if dry_run:
            return {"notes": list(dict.fromkeys(filter(None, map(_note, verdicts))))}
        _log.info("console: %s redrives %d dead letters of %r", asked["visitor"], len(letters), topic)
        verdicts.clear()
        sent = send_back(link, topic, [checked], verdicts.append)
    done = f"{count(sum(sent.counts.values()), 'message')} of {len(letters)} went back"
    if sent.failures:
        raise Failed("; ".join([*sent.failures, done]))
    _refuse_skips(verdicts, done)  # a later record has just arrived
    return {"sent": sent.counts}


def discard(cluster: Cluster, asked: Row) -> Row:
    """Mark the dead letters at these `places` as discarded."""
    topic = fields.text(asked, "topic")
    with _claim(asked, DISCARDED), connect(cluster, CHANGE_MS) as link:
        letters = _letters(link, asked, DISCARDED)
        for problem in filter(None, map(why_not_discarded, letters)):
            raise Failed(f"nothing was discarded: {problem}")
        _log.info("console: %s discards %d dead letters of %r", asked["visitor"], len(letters), topic)
        with marker(link, topic, DISCARDED) as marks:
            for letter in letters:
                marks.prepare()
                marks.add(letter)
    if conflicts := marks.conflicts():
        raise Failed("; ".join(conflicts))
    return {"discarded": len(letters)}


@contextmanager
def _claim(asked: Row, participle: str) -> Iterator[None]:
    """Keep other requests away from these letters, which are marked only after they have been sent.

    The second request is refused. If it waited, it would send a letter twice that was already redriven before both.
    """
    topic = fields.text(asked, "topic")
    wanted = {(topic, place) for place in places.requested(asked)}
    with _claimed_lock:
        if taken := wanted & _claimed:
            _, place = min(taken)
            letter = f"{topic}:{place.partition}:{place.offset}"
            raise Failed(f"another request is changing {letter}, so this one has {participle} nothing: reload the page")
        _claimed.update(wanted)
    try:
        yield
    finally:
        with _claimed_lock:
            _claimed.difference_update(wanted)


def _letters(link: Link, asked: Row, participle: str) -> list[DeadLetterRecord]:
    """Read the letters again, so that the page cannot choose their content.

    Each must still have the `state` that the question has named, which is by default open.
    """
    topic = fields.text(asked, "topic")
    wanted = places.requested(asked)
    states = StateReader(topic).catch_up(link)
    letters = [
        letter
        for record in places.read(link, topic, wanted)
        if (letter := DeadLetterRecord.of_any_tool(topic, record, states.of_record))
    ]
    advice = f"nothing was {participle}; reload the page, and select them again"
    if len(letters) < len(wanted):
        raise Failed(f"{topic} no longer has {count(len(wanted) - len(letters), 'selected dead letter')}: {advice}")
    shown = fields.text(asked, "state") or OPEN
    for letter in letters:
        if letter.state != shown:
            raise Failed(f"{letter.place} is now {letter.state}: {advice}")
    return letters


def _note(verdict: Verdict) -> str | None:
    letter = verdict.redrive.letter
    if verdict.unchecked:
        return f"it is unknown which letters have later records in {letter.source}: {verdict.unchecked}"
    if verdict.superseded:
        return f"{letter.place} is superseded: {verdict.superseded}"
    return None


def _refuse_skips(verdicts: list[Verdict], outcome: str) -> None:
    for verdict in verdicts:
        if verdict.is_skipped:
            advice = "discard it, or run dead-letters redrive with --superseded send"
            raise Failed(f"{outcome}, because an old value could replace a newer one: {_note(verdict)}; {advice}")
