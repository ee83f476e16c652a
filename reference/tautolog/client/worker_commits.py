"""What workers and `tautolog group reset` tell each other in the metadata of a group's commits.

A worker's commit begins with the word `tautolog`, and ends with its `Writer`. The command replaces that commit with its
`Intent`, which passes the writer on. Any other metadata is that of another tool, or of an ordinary consumer.

>>> writer = Writer("3f9a", resets=1, reset_to=4, sent=True)
>>> text = str(Intent(before=7, again=3, writer=writer))
>>> text
'reset before=7 again=3,store=3f9a,resets=1,reset_to=4,sent'
>>> intent_of(text).writer == writer
True
"""

from __future__ import annotations

import re
from typing import Final, NamedTuple

WORKER: Final = "tautolog"
_WRITER: Final = re.compile(
    r",store=(\w+),resets=(\d{1,19}),reset_to=(\d{1,19})(?:,topic=([\w.-]+))?(,once)?(,sent)?(,letters)?"
)
_INTENT: Final = re.compile(
    r"reset(?: before=(\d{1,19}))?(?: again=(\d{1,19})|( keep))?( told)?( current)?(?: ids=(old|new))?(?=,store=|$)"
)


class Writer(NamedTuple):
    """The store of the worker that has made a commit, and what its handler does.

    Attributes:
        store: The beginning of the store's id.
        resets: How often the store has forgotten progress of the partition.
        reset_to: The offset from which on it did so the last time.
        topic_id: The id of the topic, unless the rest of the commit has it.
        once: The handler uses `once`.
        sent: The handler has sent records with automatic ids.
        letters: The handler has had dead letters, which only `"inbox"` notes.

    """

    store: str
    resets: int = 0
    reset_to: int = 0
    topic_id: str | None = None
    once: bool = False
    sent: bool = False
    letters: bool = False

    def __str__(self) -> str:
        text = f",store={self.store},resets={self.resets},reset_to={self.reset_to}"
        if self.topic_id:
            text += f",topic={self.topic_id}"
        if self.once:
            text += ",once"
        if self.sent:
            text += ",sent"
        if self.letters:
            text += ",letters"
        return text


class Intent(NamedTuple):
    """What an operator has meant by a reset. With neither `again` nor `keep`, the command could not ask.

    Attributes:
        before: The offset of the last commit of a worker, if that is known.
        again: The messages from this offset on have no effect any more, and run again.
        keep: The finished messages stay finished.
        is_told: The operator has given `--keep`, `--again` or `--ids`.
        is_to_current: The operator has given `--to current`. Any other reset stays at the commit only by chance.
        writer: That of the last commit of a worker. One of 0.14 has none.
        ids: The value of `--ids`: "old" if the ids of an earlier topic with this name count, or "new".

    """

    before: int | None = None
    again: int | None = None
    keep: bool = False
    is_told: bool = False
    is_to_current: bool = False
    writer: Writer | None = None
    ids: str | None = None

    def __str__(self) -> str:
        words = ["reset"]
        if self.before is not None:
            words.append(f"before={self.before}")
        if self.again is not None:
            words.append(f"again={self.again}")
        elif self.keep:
            words.append("keep")
        if self.is_told:
            words.append("told")
        if self.is_to_current:
            words.append("current")
        if self.ids:
            words.append(f"ids={self.ids}")
        return " ".join(words) + str(self.writer or "")


def is_of_worker(metadata: str | None) -> bool:
    """Whether a worker has made this commit, and not an operator."""
    return (metadata or "").partition(" ")[0] == WORKER


def writer_of(metadata: str | None) -> Writer | None:
    """The writer in a commit of a worker or of the command."""
    match = _WRITER.search(metadata or "")
    if match is None:
        return None
    return Writer(match[1], int(match[2]), int(match[3]), match[4], bool(match[5]), bool(match[6]), bool(match[7]))


def intent_of(metadata: str | None) -> Intent | None:
    """Return None unless the command has made this commit."""
    match = _INTENT.match(metadata or "")
    if match is None:
        return None
    before, again = (None if digits is None else int(digits) for digits in match.group(1, 2))
    return Intent(before, again, bool(match[3]), bool(match[4]), bool(match[5]), writer_of(metadata), match[6])


def is_of_old_worker(metadata: str | None) -> bool:
    """Whether a worker up to 0.14 has made this commit. It names no store, and such a worker reads no intent."""
    return is_of_worker(metadata) and writer_of(metadata) is None
