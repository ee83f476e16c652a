"""What happened to the consumers of a test: which records they got, what they produced and committed, and when their processes ended.

An *actor* is one process of a program, such as `billing #3`, or else a client. `tautolog.client.traffic` finds its events in the protocol.
"""

from __future__ import annotations

from typing import Literal, NamedTuple

Kind = Literal[
    "delivered", "committed", "refused", "produced", "requested", "noted", "fault", "hung", "ended", "outage"
]


def actor_prefix(command: str) -> str:
    """Return how the names of the processes of a command or a host begin. The number of the process follows."""
    return f"{command} #"


def command_of(actor: str) -> str:
    """Return the command or the host of a process, or the name of any other actor.

    >>> command_of(f"{actor_prefix('billing')}3"), command_of("broker-1")
    ('billing', 'broker-1')
    """
    return actor.rpartition(actor_prefix(""))[0] or actor


class Event(NamedTuple):
    """One event of an actor.

    | kind | meaning |
    |---|---|
    | `delivered` | Kafka sent it the offsets from `first` to before `end` |
    | `committed` | Kafka stored the offset `end` for the group `text` |
    | `refused` | Kafka refused the offset `end` with the error `text` |
    | `produced` | Kafka stored its records in the topic `text`, from `first` to before `end`; `topic` is empty, as below |
    | `requested` | it sent a request to the dependency `text` |
    | `noted` | another step, such as a produce that Kafka refused; `text` is a sentence without its subject |
    | `fault` | a fault began or ended; the same |
    | `hung` | it seems to hang after an error, so the test kills it next; the same |
    | `ended` | its process ended; the same |
    | `outage` | a fault of a server, whose name is `actor` |
    """

    seconds: float
    actor: str
    kind: Kind
    text: str = ""
    topic: str = ""
    partition: int = -1
    first: int = -1
    end: int = -1


def is_clean_exit(event: Event) -> bool:
    """Whether a process has ended with exit code 0."""
    return event.kind == "ended" and event.text.endswith("exit code 0")


def is_crash(event: Event) -> bool:
    """Whether a process has ended with an error. The end of a process that a fault has killed has no text."""
    return event.kind == "ended" and bool(event.text) and not is_clean_exit(event)
