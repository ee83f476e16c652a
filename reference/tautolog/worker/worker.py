"""The interface of a worker: its consumer group, its handlers and its settings.

`Worker` only checks and stores them. `tautolog.worker.running.run` does the work.
"""

from __future__ import annotations

import logging
import math
import sys
from collections.abc import Callable, Coroutine, Mapping
from contextlib import nullcontext
from datetime import datetime, timedelta
from functools import partial
from typing import Any, TypeVar

import attrs

from tautolog.client.schedule_topics import DEAD, SCHEDULE_NAME, topic_of_schedule
from tautolog.common.passwords import takes_passwords
from tautolog.worker.connections.credentials import CREDENTIALS, Credentials
from tautolog.worker.connections.tokens import PROVIDER, Tokens
from tautolog.worker.decoders.hints import local_types
from tautolog.worker.decoders.schema_registry import SchemaRegistry
from tautolog.worker.django_hooks.setup import undo_if_imported_again
from tautolog.worker.errors import SendError, UsageError
from tautolog.worker.group.owned import Occupied
from tautolog.worker.guarantees import GuaranteeName, guarantee_named
from tautolog.worker.handling.times import no_choice_of_delay
from tautolog.worker.message import Message
from tautolog.worker.monitoring.health import Health
from tautolog.worker.options import Options
from tautolog.worker.running import environment
from tautolog.worker.running import run as running
from tautolog.worker.running.stopping import Stopping
from tautolog.worker.sending import own_transactions
from tautolog.worker.sending.delivering import Sender
from tautolog.worker.sending.own_stores import DEFAULT_STORE, running_here
from tautolog.worker.sending.sending import GivenHeaders, Outgoing, Sent, record_of
from tautolog.worker.settings import DEFAULTS
from tautolog.worker.steps import Step
from tautolog.worker.subscription.retries import RetryPolicy
from tautolog.worker.subscription.schedule import Schedule
from tautolog.worker.subscription.subscription import (
    Handler,
    Subscription,
    check_lifespan,
    check_middleware,
    errors_to_wait_on,
)

log = logging.getLogger("tautolog.worker")

AnyHandler = TypeVar("AnyHandler", bound=Handler)
AnyMiddleware = TypeVar("AnyMiddleware", bound=Step)


class Worker:
    """A member of a consumer group, with one handler for each topic.

    Args:
        group: The consumer group. All workers with this name share the partitions.
        bootstrap: The bootstrap servers, as a comma-separated list of HOST:PORT.
        store: The store that tracks finished messages: "sqlite:///FILE", "postgresql://USER@HOST/DATABASE", "redis://HOST:PORT/N" or
            "memory:".
        guarantee: "at-least-once", "lease", "inbox" or "transactional". See `docs/how-to/choose-a-guarantee.md`.
        lifespan: As in FastAPI: a function that takes the worker and returns a context manager. Each process enters the context before
            its first handler runs, and exits it after the last. The yielded value becomes `Message.state`.
        scale: The number of processes for `tautolog work`: a number, or "MIN..MAX". `run` always uses one process, and warns.
        metrics: HOST:PORT for Prometheus metrics and the probes `/health` and `/ready`, or None.
        concurrency: The number of handlers that run at the same time, each with a message or a batch.
        in_flight: The maximum number of unfinished messages in memory per partition. Above this limit, the partition is
            paused, unless it can drop the messages behind keys that wait.
        in_flight_bytes: The memory limit for fetched but unfinished messages, across all partitions.
        stop_seconds: The grace period for running handlers when their partition moves to another worker, or when the worker stops.
        history: A file to which the worker writes its events, for `tautolog check`.
        kafka: Additional aiokafka client settings: `ssl_context`, `security_protocol`, `sasl_mechanism` and so on.

    """

    @takes_passwords
    def __init__(
        self,
        group: str,
        *,
        bootstrap: str = "127.0.0.1:9092",
        store: str = DEFAULT_STORE,
        guarantee: GuaranteeName = "at-least-once",
        lifespan: Callable[[Any], object] | None = None,
        scale: int | str = 1,
        metrics: str | None = None,
        concurrency: int = 16,
        in_flight: int = 10_000,
        in_flight_bytes: int = 64 * 2**20,
        stop_seconds: float = 30.0,
        history: str | None = None,
        kafka: Mapping[str, Any] | None = None,
    ) -> None:
        if not group:
            raise UsageError("a worker needs the name of its consumer group: Worker(GROUP)")
        guarantee_named(guarantee)
        if min(concurrency, in_flight, in_flight_bytes) < 1 or stop_seconds < 0:
            raise UsageError(
                "concurrency, in_flight and in_flight_bytes must be at least 1, and stop_seconds at least 0"
            )
        if lifespan is not None:
            check_lifespan(lifespan)
        self.group = group
        self.bootstrap = bootstrap
        self.store = store
        self.guarantee = guarantee
        self.lifespan = lifespan
        self.scale = scale
        self.metrics = metrics
        self.concurrency = concurrency
        self.in_flight = in_flight
        self.in_flight_bytes = in_flight_bytes
        self.stop_seconds = stop_seconds
        self.history = history
        self.kafka = dict(kafka or {})
        self.subscriptions: dict[str, Subscription] = {}
        self.middlewares: list[Step] = []
        self.outgoing = Outgoing(
            self._new_sender,
            lambda: self.kafka.get("request_timeout_ms", DEFAULTS["request_timeout_ms"]) / 1000,
        )
        self.outgoing.group, self.outgoing.topics = group, self.subscriptions
        self._stopping = Stopping()
        self._occupied = Occupied()
        self._health = Health()
        self._tokens: Tokens | None = None
        self._credentials: Credentials | None = None
        self._is_from_command = self._has_warned = False

    def on(
        self,
        topic: str,
        *,
        retries: int = 5,
        dead_letter: str | None = None,
        batch: int | None = None,
        id: Callable[[Message], object] | None = None,  # noqa: A002  # the message's field
        decode: Callable[[bytes], object] | SchemaRegistry | None = None,
        timeout: float | timedelta | None = None,
        priority: int = 0,
        processes: int | None = None,
        first_delay: float | timedelta = 1.0,
        longest_delay: float | timedelta = 60.0,
        delayed: bool | None = None,
        expires_after: float | timedelta | None = None,
        wait_on: type[Exception] | tuple[type[Exception], ...] = (),
        concurrency: int | None = None,
        rate: float | None = None,
        invalid_wait: float | timedelta = 0,
    ) -> Callable[[AnyHandler], AnyHandler]:
        """Register the decorated function, async or plain (synchronous), as the handler for `topic`.

        If the handler raises, the message is retried. The backoff starts at `first_delay` seconds and doubles each time, up to
        `longest_delay`. After `retries` retries the message goes to the topic `dead_letter` (default: the name of `topic` + ".dead").
        Each duration is a number of seconds or a `timedelta`.

        Args:
            topic: The topic.
            retries: The maximum number of retries. 5 means at most six attempts.
            dead_letter: The dead-letter topic. It is created if it is missing.
            batch: The maximum batch size. The handler then receives lists of messages from a single partition.
            id: A function that returns a message's id, which the worker uses to detect messages that a producer has sent twice. None or
                an empty result means that the message has no id.
            decode: Converts a value to `Message.data`: a plain or async function, or a `SchemaRegistry`. If it raises `Retry`, the
                message waits without using up a retry. Any other exception dead-letters the message immediately.
            timeout: The time after which an attempt fails. A plain handler cannot be stopped, so messages with the same key wait for
                it. `/health` fails if an attempt overruns the timeout by 10 seconds, or runs for 5 minutes without a `timeout`.
                `math.inf` disables the limit.
            priority: Topics with a higher priority are served first. Lower priorities still get a tenth of the handler calls.
            processes: Runs a plain handler in this many processes, for CPU-bound work. `timeout` kills the process.
            first_delay: The delay before the first retry.
            longest_delay: The maximum delay before a retry.
            delayed: If True, a message with the header `tautolog.deliver_at` waits until that time, without blocking
                other messages. If False, it runs at once. Without a choice, an early message becomes a dead letter.
            expires_after: A message older than this is dead-lettered without reaching the handler.
            wait_on: The exception classes that mean that a dependency is down. They use up no retry, so the message waits until it
                succeeds or expires. After 16 different messages have failed in a row, the worker tries only one per second.
            concurrency: The maximum number of attempts of this handler that run at the same time, in each process.
            rate: The maximum number of attempts of this handler per second, in each process. It may be a fraction.
                Retries count, and a batch counts once. Expired and duplicate messages do not count.
            invalid_wait: A message that cannot be decoded or validated waits for a newer worker until it is this old,
                and the later messages with its key wait behind it. By default it is dead-lettered immediately.

        """
        if type(topic) is not str or not topic:
            raise UsageError('a handler needs the name of one topic: write @worker.on("TOPIC")')
        self._check_free(topic)
        if not retries >= 0 or (batch is not None and (type(batch) is not int or batch < 1)):
            raise UsageError(f"topic {topic}: retries must be at least 0, and batch at least 1")
        first, longest = _seconds(first_delay), _seconds(longest_delay)
        if not (0 <= first < math.inf and longest >= 0):
            raise UsageError(f"topic {topic}: first_delay and longest_delay must be at least 0 seconds")
        age = None if expires_after is None else _seconds(expires_after)
        if age is not None and not (type(age) in {int, float} and 0 < age < math.inf):
            raise UsageError(f"topic {topic}: expires_after must be a number of seconds above 0, or a timedelta")
        if delayed is not None and type(delayed) is not bool:
            raise UsageError(f"topic {topic}: delayed must be True or False; each message has its own time in a header")
        invalid_seconds = _seconds(invalid_wait)
        if not (type(invalid_seconds) in {int, float} and 0 <= invalid_seconds < math.inf):
            raise UsageError(f"topic {topic}: invalid_wait must be a number of seconds from 0, or a timedelta")
        policy = RetryPolicy(retries, first, longest, errors_to_wait_on(topic, wait_on))

        def register(handler: AnyHandler) -> AnyHandler:
            self._check_free(topic)
            self.subscriptions[topic] = Subscription(
                topic=topic,
                handler=handler,
                policy=policy,
                dead_letter=dead_letter or f"{topic}.dead",
                batch=batch,
                id=id,
                priority=priority,
                processes=processes,
                concurrency=concurrency,
                rate=rate,
                delayed=delayed,
                expires_after=age,
                invalid_wait=invalid_seconds,
                decode=decode,
                timeout=None if timeout is None else _seconds(timeout),
                local_types=local_types(sys._getframe(1)),  # noqa: SLF001  # documented, and pydantic does the same
            )
            undo_if_imported_again(partial(self.subscriptions.pop, topic))
            return handler

        return register

    def every(
        self,
        when: str | float | timedelta,
        *,
        zone: str = "UTC",
        name: str | None = None,
        retries: int = 5,
        dead_letter: str | None = None,
        timeout: float | timedelta | None = None,
        priority: int = 0,
        processes: int | None = None,
        first_delay: float | timedelta = 1.0,
        longest_delay: float | timedelta = 60.0,
        expires_after: float | timedelta | None = None,
        wait_on: type[Exception] | tuple[type[Exception], ...] = (),
    ) -> Callable[[AnyHandler], AnyHandler]:
        """Run the decorated function, async or plain, once for each tick of a schedule in the whole group.

        The function gets a `Tick`. A tick waits until the one before it is finished, and of several that are due, only
        the latest runs. A new or changed schedule begins now. The other arguments are those of `on`.

        Args:
            when: A cron expression with five fields, such as "30 2 * * *", or an interval of at least one second. An
                interval counts from 1970, so `timedelta(hours=1)` ticks at each full hour of UTC.
            zone: The time zone of the cron expression and of the tick's times, such as "Europe/Berlin".
            name: The name of the schedule, by default that of the function. Its topic is GROUP.every.NAME.
            retries: The maximum number of retries of a tick.
            dead_letter: The dead-letter topic. By default, the schedules of a group share GROUP.every.dead.
            timeout: The time after which an attempt fails. Set it for a job of more than 5 minutes, or `/health` fails.
            priority: As for a topic.
            processes: With 1, a plain handler runs in a process of its own.
            first_delay: The delay before the first retry.
            longest_delay: The maximum delay before a retry.
            expires_after: A tick that is this late is dead-lettered without reaching the handler.
            wait_on: The exception classes that mean that a dependency is down.

        """
        if callable(when):
            raise UsageError('a schedule needs its times: write @worker.every("30 2 * * *"), or give a timedelta')

        def register(handler: AnyHandler) -> AnyHandler:
            schedule = Schedule(self._name_of_schedule(name, handler), when, zone)
            topic = topic_of_schedule(self.group, schedule.name)
            if processes not in (None, 1):
                raise UsageError(f"schedule {schedule.name}: its ticks run one at a time, so write processes=1")
            self.on(
                topic,
                retries=retries,
                dead_letter=dead_letter or topic_of_schedule(self.group, DEAD),
                timeout=timeout,
                priority=priority,
                processes=processes,
                first_delay=first_delay,
                longest_delay=longest_delay,
                expires_after=expires_after,
                wait_on=wait_on,
            )(handler)
            self.subscriptions[topic] = attrs.evolve(self.subscriptions[topic], schedule=schedule)
            return handler

        return register

    def _name_of_schedule(self, given: str | None, handler: object) -> str:
        name = getattr(handler, "__name__", None) if given is None else given
        if type(name) is not str or not SCHEDULE_NAME.fullmatch(name) or name == DEAD:
            raise UsageError(
                f"{name!r} cannot be the name of a schedule: give it a name= of up to 100 ASCII letters, digits, "
                f"'_' and '-', other than {DEAD!r}"
            )
        if topic_of_schedule(self.group, name) in self.subscriptions:
            raise UsageError(f"two schedules have the name {name}: give one of them another name=")
        return name

    def middleware(self, function: AnyMiddleware) -> AnyMiddleware:
        """Run the decorated `async def NAME(messages, call_next)` around every handler attempt. The first middleware is outermost.

        `messages` is a list, even without `batch`. `await call_next()` runs the handler, and raises its exception. Middleware is part
        of the attempt: if it returns, the messages are finished, and if it raises an exception, the attempt has failed.
        """
        check_middleware(function)
        self.middlewares.append(function)
        undo_if_imported_again(partial(self.middlewares.remove, function))
        return function

    def _new_sender(self) -> Sender:
        self._warn_of_variables()
        return running.new_sender(options_of(self))

    def _kafka_with_logins(self) -> dict[str, Any]:
        """The settings, with one `Tokens` for all runs and senders. A program may change `kafka` between them."""
        settings = self.kafka
        if self._credentials is not None:
            settings = {**settings, CREDENTIALS: self._credentials}
        if (provider := settings.get(PROVIDER)) is None:
            return settings
        if self._tokens is None or self._tokens.provider is not provider:
            self._tokens = Tokens(provider)
        return {**settings, PROVIDER: self._tokens}

    def _warn_of_variables(self) -> None:
        if not self._is_from_command and not self._has_warned:
            self._has_warned = True
            environment.warn_of_cluster(self.bootstrap)

    def _check_free(self, topic: str) -> None:
        if topic in self.subscriptions:
            raise UsageError(f"topic {topic} has two handlers: a worker can have only one handler for each topic")

    def _check_delay(self, topic: str) -> None:
        if topic in self.subscriptions and self.subscriptions[topic].delayed is None:
            raise SendError(f"the record has a delay, but {no_choice_of_delay(topic)}")

    def send(
        self,
        topic: str,
        value: object = None,
        *,
        key: bytes | str | None = None,
        headers: GivenHeaders = (),
        delay: float | timedelta | None = None,
        partition: int | None = None,
        timestamp: int | datetime | None = None,
        transaction: object = None,
    ) -> Coroutine[Any, Any, None]:
        """Send a record: `await worker.send(…)` in an async function, and `worker.send(…)` in a plain one.

        In a handler, the record is written when the handler has returned, and only then is the message finished. An attempt that fails
        sends nothing. Outside a handler, even without `run`, the call waits for Kafka's acknowledgement, or raises `SendError`.

        Args:
            topic: The topic.
            value: Bytes, text (as UTF-8), or anything else as JSON. None with a key is a tombstone.
            key: Bytes or text. A key maps to the same partition as in Kafka's Java client, unless `kafka` has another
                `partitioner`.
            headers: A mapping, or (name, value) pairs. The values are bytes or text.
            delay: Seconds or a `timedelta`. A handler with `delayed=True` gets the message after this time. If this
                worker's own handler of the topic has not chosen `delayed=`, the call raises `SendError`.
            partition: Overrides the partition chosen by the key. Kafka rejects the record if the partition does not exist.
            timestamp: Milliseconds since 1970, or a `datetime` with a time zone. By default it is the time of this call.
            transaction: Your own connection to the store's database (psycopg, psycopg2, asyncpg, sqlite3, SQLAlchemy or Django), or an
                SQLAlchemy session. The record goes into the outbox, and the workers send it if and only if you commit.

        """
        record = record_of(topic, value, key, headers, delay, self.outgoing.clock_ms(), partition, timestamp)
        if delay is not None and _seconds(delay) > 0:
            self._check_delay(topic)
        if transaction is None or own_transactions.is_of_attempt(transaction, self.outgoing):
            return self.outgoing.send(record, explicit=transaction is not None)
        return own_transactions.add(transaction, self.outgoing, self.store, record) or Sent()

    async def run(self, ready: Callable[[str], None] = log.info) -> None:
        """Join the group and process messages until `stop` is called, SIGTERM arrives, or the call is cancelled.

        The worker then stops starting handlers, and waits up to `stop_seconds` for the running ones. `ready` is called with a one-line
        description of the worker once it has joined the group. Within a `TestClient`, which runs the handlers itself, this method only
        waits for `stop`. A worker whose save Redis refuses after a handler's commands also waits until Redis takes it.
        """
        with self._stopping.run() as stopping:
            if self.outgoing.in_test is not None:
                ready(f"{self.group} is ready: a test client runs its handlers")
                await stopping.wait()
                return
            options = options_of(self)
            self._warn_of_variables()
            checked = nullcontext() if self._is_from_command else environment.own_start(options, stopping)
            with running_here(self.group, self.store), checked:
                await running.run(options, stopping, ready, self._occupied, self._health)

    def stop(self) -> None:
        """Stop the worker gracefully, so that `run` returns. Any thread may call this. Afterwards `run` can be called again."""
        self._occupied.retiring = False
        self._stopping.request()


def _seconds(time: float | timedelta) -> float:
    return time.total_seconds() if isinstance(time, timedelta) else time


def apply_command_line(worker: Worker, settings: Mapping[str, str | None]) -> None:
    """Overrule the worker's arguments with the options and variables that a command has been given."""
    for name, value in settings.items():
        if value is not None:
            setattr(worker, name, value)
    worker._is_from_command = True  # noqa: SLF001  # a function, because the methods of `Worker` are public


def mark_autoscaled(worker: Worker) -> None:
    """Let running jobs finish when their partitions move."""
    worker._occupied.autoscaled = True  # noqa: SLF001  # a function, because the methods of `Worker` are public


def retire(worker: Worker) -> None:
    """Stop an autoscaled worker when its running jobs have ended. A later `stop` leaves them only `stop_seconds`."""
    worker.stop()
    worker._occupied.retiring = True  # noqa: SLF001  # a function, because the methods of `Worker` are public


def health_of(worker: Worker) -> Health:
    """The state of the worker for its probes."""
    return worker._health  # noqa: SLF001  # a function, because the methods of `Worker` are public


def options_of(worker: Worker) -> Options:
    """The settings and the handlers that the worker has now."""
    values = {field.name: getattr(worker, field.name) for field in attrs.fields(Options)}
    values["guarantee"] = guarantee_named(worker.guarantee)
    values["lifespan"] = None if worker.lifespan is None else partial(worker.lifespan, worker)
    values["kafka"] = worker._kafka_with_logins()  # noqa: SLF001  # the other methods of `Worker` are public
    return Options(**values)


def use_credentials(worker: Worker, credentials: Credentials) -> None:
    """Let the connections of a worker follow the files of `--command-config`."""
    worker._credentials = credentials  # noqa: SLF001  # users see the other members of `Worker`
