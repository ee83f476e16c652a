"""The error codes in all responses of a run. Clients retry most errors in silence, so a report takes them from here."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator
from functools import cache
from typing import Final, NamedTuple

from tautolog.core.metadata.names import OFFSETS_TOPIC, TRANSACTIONS_TOPIC
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages._base import Message
from tautolog.testing.stateful.brokers.features import api_name
from tautolog.testing.stateful.results import error_name

RECENT_MS: Final = 10_000
"""A client that is stuck gets its error several times within this time."""
_RECENT: Final = "; recent errors: "
_LONGEST_MESSAGE: Final = 300


class BrokerError(NamedTuple):
    """An error in a response. `message` is that of the broker, and `topic` is empty unless the error is about a named topic."""

    api: int
    code: int
    message: str = ""
    topic: str = ""

    @property
    def is_about_an_internal_topic(self) -> bool:
        return self.topic in {OFFSETS_TOPIC, TRANSACTIONS_TOPIC}

    @property
    def is_routine(self) -> bool:
        """Whether it is a step of each join, or says that no client has needed an internal topic yet."""
        is_absent = self.code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION and self.is_about_an_internal_topic
        return is_absent or self.code == ErrorCode.MEMBER_ID_REQUIRED

    def __str__(self) -> str:
        return f"{api_name(self.api)} gets {error_name(self.code)}" + (f" ({self.message})" if self.message else "")


@cache
def _fields(kind: type[Message]) -> tuple[str, tuple[str, ...]]:
    """The name of the error code of a message, if it has one, and the names of all its fields."""
    names = tuple(kind.__slots__)
    return next((name for name in names if name in {"error_code", "partition_error_code"}), ""), names


def errors_in(api: int, part: Message) -> Iterator[BrokerError]:
    """The errors of a response, or of a part of it."""
    code_field, names = _fields(type(part))
    if code_field and (code := getattr(part, code_field)):
        message = " ".join((getattr(part, "error_message", None) or "").split())[:_LONGEST_MESSAGE]
        yield BrokerError(api, code, message, getattr(part, "name", None) or "")
    for name in names:
        if type(entries := getattr(part, name)) is list and entries and isinstance(entries[0], Message):
            for entry in entries:
                yield from errors_in(api, entry)


class ErrorLog:
    """Which client has got which error, and when it got it last."""

    def __init__(self, now_ms: Callable[[], int]) -> None:
        self._now_ms = now_ms
        self._counts: Counter[tuple[int, int]] = Counter()
        self._last: dict[tuple[str, int, int], tuple[int, BrokerError]] = {}

    def note(self, client: str, api: int, response: Message) -> list[BrokerError]:
        """Record the errors of a response, and return them."""
        errors = list(errors_in(api, response))
        for error in errors:
            if not error.is_routine:
                self._counts[error.api, error.code] += 1
                self._last[client, error.api, error.code] = self._now_ms(), error
        return errors

    def explain(self, problem: str, client: str | None = None) -> str:
        """Add the recent errors of one client, or of all, to the text of a problem."""
        problem = problem.partition(_RECENT)[0]
        clients: dict[str, list[str]] = {}
        for (name, _, code), (at_ms, error) in self._last.items():
            is_new = error.message or error_name(code) not in problem
            if is_new and client in {None, name} and self._now_ms() - at_ms <= RECENT_MS:
                clients.setdefault(str(error), []).append(name)
        recent = [text if client else f"{text} for {', '.join(names)}" for text, names in clients.items()]
        return f"{problem}{_RECENT}{'; '.join(recent)}" if recent else problem

    def __str__(self) -> str:
        return ", ".join(f"{BrokerError(*error)} {count}x" for error, count in self._counts.most_common())
