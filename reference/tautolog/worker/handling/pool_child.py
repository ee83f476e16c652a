"""A process of `pool.py`, and what the two send each other: pickles, each after its length.

The first request has the group, the topic, the handler and `Log`. Its answer is the text of a problem, or empty. Each further one is an attempt.
"""

from __future__ import annotations

import contextlib
import inspect
import logging
import os
import pickle
import signal
import socket
import sys
import traceback
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextvars import copy_context
from multiprocessing import resource_tracker
from struct import Struct
from typing import Any, NamedTuple

from tautolog.common.processes import end_with_parent
from tautolog.worker.dead_letters import reason
from tautolog.worker.django_hooks.connections import call_and_tidy
from tautolog.worker.django_hooks.setup import with_django
from tautolog.worker.errors import Reject, Retry, UnpicklableError, class_names, meant
from tautolog.worker.message import CURRENT_ATTEMPT, Headers, Message, Outbox, Record
from tautolog.worker.partition.past import Past
from tautolog.worker.sending.sending import Outgoing, Sent
from tautolog.worker.store.facts import EarlierTopic
from tautolog.worker.telemetry import tracing

LENGTH = Struct(">Q")
STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM)
"""Ctrl-C and systemd send these signals to all processes. A child outlasts them, so that the worker can finish its
attempts and stop cleanly."""


class Request(NamedTuple):
    """An attempt. `span` has the headers of its span, and `earlier_topics` is that of the partition's `Past`."""

    messages: list[Message]
    batch: bool
    transactional: bool
    span: Headers
    earlier_topics: tuple[EarlierTopic, ...] = ()


class Log(NamedTuple):
    """The level of the worker's log, and its format if the application has no handler. An import does not repeat the command line."""

    level: int
    last_resort: tuple[int, logging.Formatter | None] | None

    @classmethod
    def here(cls) -> Log:
        """The settings of this process."""
        handler = logging.lastResort
        return cls(logging.getLogger().level, None if handler is None else (handler.level, handler.formatter))

    def apply(self) -> None:
        """Give this process the settings."""
        logging.getLogger().setLevel(self.level)
        if logging.lastResort is not None and self.last_resort is not None:
            logging.lastResort.level, logging.lastResort.formatter = self.last_resort


class ChildTraceback(Exception):  # noqa: N818  # it is only printed
    """The traceback of an error, as its cause, because pickle drops the real one."""


class Failure(NamedTuple):
    """The error of a handler. The other fields stand in for it if `pickled` is empty or cannot be loaded."""

    pickled: bytes
    name: str
    text: str
    base: type[Exception]
    after: float | None
    trace: str
    classes: tuple[str, ...]
    counts: bool

    @classmethod
    def of(cls, error: BaseException) -> Failure:
        """Describe any error."""
        try:
            pickled = pickle.dumps((error, error.args))
        except BaseException:  # noqa: BLE001  # pickle runs code of the user
            pickled = b""
        base = next((kind for kind in (Reject, Retry) if isinstance(error, kind)), UnpicklableError)
        name, _, text = reason(error).partition(": ")
        trace = "".join(
            traceback.format_exception(type(error), error, error.__traceback__ and error.__traceback__.tb_next)
        )
        return cls(
            pickled,
            name,
            text,
            base,
            error.after if isinstance(error, Retry) else None,
            trace,
            class_names(type(error)),
            counts=not isinstance(error, Retry) or error.counts,
        )

    def error(self) -> BaseException:
        """The error itself, or one with the same name, text and meaning for the worker."""
        try:
            loaded: tuple[BaseException, tuple[Any, ...]] = pickle.loads(self.pickled)  # noqa: S301  # from our child
            error, arguments = loaded
            error.args = arguments  # a constructor that formats its text has now done so twice
        except BaseException:  # noqa: BLE001  # as above
            error = type(self.name, (self.base,), {"original_classes": self.classes})(self.text)
            if isinstance(error, Retry):
                error.after = self.after
                error.counts = self.counts
        BaseException.__setattr__(error, "__cause__", ChildTraceback(f"\n{self.trace.rstrip()}"))
        return error


class Answer(NamedTuple):
    """The result of an attempt."""

    records: list[Record]
    failure: Failure | None = None
    has_used_once: bool = False


class _ChildOutbox(Outbox):
    def __init__(self, group: str, topic: str) -> None:
        super().__init__()
        self._group_of_parent = group
        self._topic = topic

    @property
    def _group(self) -> str:
        return self._group_of_parent

    def is_for(self, outgoing: Outgoing) -> bool:
        """The import has made another `Worker`. It may lack the handler, or have a group with a random name."""
        return outgoing.group == self._group or self._topic in outgoing.topics

    def trace(self, record: Record) -> None:
        """The worker makes the spans of records, because this process may have no tracer provider."""


@contextlib.contextmanager
def signals_blocked() -> Iterator[None]:
    """A process that is started in this block gets `STOP_SIGNALS` only when `main` is ready for them."""
    if sys.platform == "win32":
        yield
        return
    resource_tracker.ensure_running()  # the tracker's start would unblock the signals
    before = signal.pthread_sigmask(signal.SIG_BLOCK, STOP_SIGNALS)
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)


def main(connection: socket.socket) -> None:
    """Answer requests until the worker closes the connection."""
    end_with_parent(even_if_busy=True)
    for number in STOP_SIGNALS:
        signal.signal(number, lambda *_: None)  # the programs that a handler starts would inherit SIG_IGN
    if sys.platform != "win32":
        os.setsid()  # the worker kills the whole group, and Ctrl-C does not reach the programs of a handler
        signal.pthread_sigmask(signal.SIG_UNBLOCK, STOP_SIGNALS)
    connection.set_inheritable(False)  # it takes no keyword
    with connection, contextlib.suppress(ConnectionError, EOFError), connection.makefile("rb") as incoming:

        def read(size: int) -> bytes:
            if len(data := incoming.read(size)) < size:
                raise EOFError
            return data

        def receive() -> bytes:
            return read(LENGTH.unpack(read(LENGTH.size))[0])

        def answer(data: bytes) -> None:
            for stream in (sys.stdout, sys.stderr):  # the process may be killed in a later attempt
                with contextlib.suppress(AttributeError, OSError, ValueError):
                    stream.flush()
            connection.sendall(LENGTH.pack(len(data)) + data)

        setup = receive()
        try:
            group, topic, handler, log = with_django(lambda: pickle.loads(setup))  # noqa: S301  # from our own parent
        except BaseException as error:  # noqa: BLE001  # it imports a module of the user
            answer(reason(error).encode())
            return
        log.apply()
        Outgoing.only_in_runs = True
        answer(b"")
        while True:
            answer(pickle.dumps(copy_context().run(_run, _ChildOutbox(group, topic), handler, receive())))


def _run(outbox: Outbox, handler: Callable[[Any], object], data: bytes) -> Answer:
    CURRENT_ATTEMPT.set(outbox)
    past = outbox._past = Past()  # noqa: SLF001  # handlers see the other members of `Outbox`
    try:
        request: Request = pickle.loads(data)  # noqa: S301  # as above
        outbox._messages = request.messages  # noqa: SLF001  # same
        past.earlier_topics = request.earlier_topics
        for message in request.messages if request.transactional else ():
            message.transaction = outbox
        if request.span and tracing.tracer():
            from opentelemetry import context  # noqa: PLC0415  # it is optional

            context.attach(tracing.context_in(request.span))
        _check(call_and_tidy(handler, request.messages if request.batch else request.messages[0]))
    except BaseException as error:  # noqa: BLE001  # as in `calls.py`
        return Answer([], Failure.of(meant(error)), past.usage.once)
    finally:
        outbox.seal()
    return Answer(outbox.records, None, past.usage.once)


def _check(result: object) -> None:
    """As in a thread, a handler must not return work instead of doing it."""
    if isinstance(result, Sent):
        return
    if inspect.iscoroutine(result):
        result.close()
    if inspect.isawaitable(result) or inspect.isgenerator(result) or inspect.isasyncgen(result):
        raise TypeError(
            f"the handler returned a {type(result).__name__}, which is never run with processes=: do the work before returning"
        )
    if isinstance(result, Future):
        result.result()
