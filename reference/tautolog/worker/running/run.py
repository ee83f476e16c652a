"""`Worker.run`: open the store, create missing dead-letter topics, and stay in the group until the worker is stopped."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import re
from collections.abc import AsyncIterator, Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import TypeVar

import attrs
from aiokafka.errors import KafkaError

from tautolog.common import values
from tautolog.common.passwords import forget_variables, without_login
from tautolog.history.file import HistoryFile
from tautolog.history.operations import Operations
from tautolog.protocol.errors import ErrorCode
from tautolog.worker import settings
from tautolog.worker.connections import kafka
from tautolog.worker.connections.admin import Admin
from tautolog.worker.connections.cluster import KnownCluster
from tautolog.worker.connections.creation import provide
from tautolog.worker.connections.letter_topics import (
    OWN_DEAD_LETTERS,
    check_dead_letter_topics,
    missing_dead_letter_topic,
)
from tautolog.worker.connections.producer import Producer
from tautolog.worker.connections.refusals import AnswerError, RefusedError, ThrottledError, describe, topic_error
from tautolog.worker.connections.retries import LONGEST_BACKOFF_SECONDS
from tautolog.worker.delay import topics as delay_topics
from tautolog.worker.errors import UsageError, WorkerError, first_of
from tautolog.worker.group import topics
from tautolog.worker.group.member import MemberIdentity
from tautolog.worker.group.membership import Membership
from tautolog.worker.group.owned import Occupied
from tautolog.worker.handling import pool
from tautolog.worker.handling.attempt_threads import AttemptThreads
from tautolog.worker.handling.decoding import decoding
from tautolog.worker.handling.lifespan import Stopped
from tautolog.worker.monitoring.health import Health, name_of
from tautolog.worker.monitoring.metrics import serving
from tautolog.worker.options import Options
from tautolog.worker.running.chain import composed
from tautolog.worker.running.signals import stopped_by_signals
from tautolog.worker.running.targets import missing_target
from tautolog.worker.schedules import topics as schedule_topics
from tautolog.worker.sending.delivering import Sender
from tautolog.worker.sending.own_stores import DEFAULT_STORE
from tautolog.worker.sending.relay import Relay
from tautolog.worker.sending.relay_alone import report_until
from tautolog.worker.store import Store, StoreError, StoreUnavailable, open_store
from tautolog.worker.telemetry import logs
from tautolog.worker.telemetry.counters import Counters

log = logging.getLogger("tautolog.worker")

CONNECT_SECONDS = 15.0
"""The timeout for Kafka and the store at the start. Later, the worker waits without a timeout."""
FIRST_PAUSE_SECONDS = 0.5
"""The pause after the first failed attempt to start. It grows, because each attempt opens several new connections."""
REJOIN_SECONDS = 10.0

Result = TypeVar("Result")


async def run(
    options: Options, stopping: asyncio.Event, ready: Callable[[str], None], occupied: Occupied, health: Health
) -> None:
    """Process messages until `stopping` is set. `ready` gets one line when the group has assigned partitions to this worker."""
    logs.enable()
    check(options)
    options = attrs.evolve(options, bootstrap=_plain_bootstrap(options))
    settings.warn(options)
    counters, unbatched = Counters(), set[str]()
    async with contextlib.AsyncExitStack() as resources:
        handle_sigterm = await resources.enter_async_context(stopped_by_signals(stopping))
        await resources.enter_async_context(options.outgoing.closing())
        store = await open_worker_store(options)
        resources.push_async_callback(store.close)
        health.owed_saves = store.owed_saves
        if options.metrics:
            await resources.enter_async_context(serving(options.metrics, {store: lambda: [health.vitals(name_of())]}))
        threads = resources.enter_context(AttemptThreads())
        history = open_history(options, resources)
        handle_sigterm()  # not earlier, because nothing interrupts the wait for the store
        absent = f"Kafka at {options.bootstrap} is not available"
        delayed = await connect(lambda: prepare_topics(options), absent, stopping) or []
        options = _with_due_topics(options, delayed)
        await resources.enter_async_context(relaying(options, store, stopping))
        if not options.subscriptions:
            await only_relay(options, store, stopping, ready, health)
            return
        try:
            options = await resources.enter_async_context(composed(options, stopping))
        except Stopped:
            return
        shared = store, threads, counters, history, stopping, unbatched, occupied, health, MemberIdentity()
        await stay_in_group(options, partial(Membership, options, delayed, *shared), stopping, ready)


async def stay_in_group(
    options: Options, new_membership: Callable[[], Membership], stopping: asyncio.Event, ready: Callable[[str], None]
) -> None:
    """Join the group again whenever the worker is cut off. The long handlers of the last membership run on meanwhile."""
    try:
        async with asyncio.TaskGroup() as memberships:
            while not stopping.is_set():
                membership = new_membership()
                memberships.create_task(membership.run())
                announcing = asyncio.create_task(announce(options, membership, ready))
                try:
                    await membership.left.wait()
                finally:
                    announcing.cancel()
                if membership.cut_off is None:
                    break
                log.warning("%s; joining the group again in %g s", membership.cut_off, REJOIN_SECONDS)
                with contextlib.suppress(TimeoutError):
                    await asyncio.wait_for(stopping.wait(), REJOIN_SECONDS)
    except BaseExceptionGroup as group:  # one task of the worker failed, and ended the others
        first = first_of(group)
        raise (WorkerError(str(first)) if isinstance(first, StoreError) else first) from first.__cause__


@contextlib.asynccontextmanager
async def relaying(options: Options, store: Store, stopping: asyncio.Event) -> AsyncIterator[None]:
    """Relay the outbox of the store during the block. This needs no partition, and no rebalance interrupts it."""
    if store.outbox is None or not store.outbox.writable:
        yield
        return
    all_settings = settings.of(options, name_of())
    relay = Relay(
        store, store.outbox, lambda topic: KnownCluster(options.bootstrap, all_settings, [topic], is_writer=True)
    )
    async with relay.running(stopping.set):
        yield


async def only_relay(
    options: Options, store: Store, stopping: asyncio.Event, ready: Callable[[str], None], health: Health
) -> None:
    """Run a worker without handlers, in its lifespan."""
    if store.outbox is None or not store.outbox.writable:
        raise UsageError(
            f"worker {options.group} has no handler, and its store has no outbox that it may write: "
            "add a handler with @worker.on(TOPIC), or give it a PostgreSQL or SQLite store with write access to the outbox"
        )
    cluster = KnownCluster(options.bootstrap, settings.of(options, name_of()), [])
    with contextlib.closing(cluster), contextlib.suppress(Stopped):
        async with composed(options, stopping):
            where = f"to {options.bootstrap}; store {without_login(options.store)}"
            ready(f"{options.group} is ready: it has no handler, and only relays its outbox {where}")
            await report_until(stopping, store, cluster, health)


def check(options: Options) -> None:
    """Raise `UsageError` if the settings are wrong."""
    if not options.subscriptions and options.store == DEFAULT_STORE:  # no application writes to that outbox
        raise UsageError(
            f"worker {options.group} has no handler: decorate a function with @worker.on(TOPIC), "
            "or give it the store whose outbox it should relay"
        )
    for subscription in options.subscriptions.values():
        decoding(subscription, warn=lambda _: None)  # `chain.py` warns
        if subscription.dead_letter in options.subscriptions:
            raise UsageError(
                f"dead_letter={subscription.dead_letter!r}: this worker reads that topic, too; choose another"
            )
        if subscription.processes and (problem := pool.conflict(subscription, options)):
            raise UsageError(f"processes= of topic {subscription.topic} {problem}")
    options.guarantee.check(options.store, options.subscriptions.values())
    _check_connection(options)


def _check_connection(options: Options) -> None:
    for address in options.bootstrap.split(","):
        if not re.fullmatch(r"\S+:\d{1,5}", address.strip()):
            raise UsageError(f"bootstrap {address!r} is not HOST:PORT")
    settings.check(options)
    _plain_bootstrap(options)


def new_sender(options: Options) -> Sender:
    """The sender for `Worker.send`, which needs neither handlers nor the store. Raises `UsageError` if the settings are wrong."""
    _check_connection(options)
    bootstrap = _plain_bootstrap(options)
    kafka.check_security(bootstrap, options.kafka)
    return Sender(Producer(bootstrap, settings.of_producer(options, name_of())))


def _plain_bootstrap(options: Options) -> str:
    """Return the addresses without the names of listeners, which aiokafka would take as a part of the host."""
    try:
        found = values.brokers(options.bootstrap, options.kafka.get("security_protocol", "PLAINTEXT"))
    except ValueError as error:
        raise UsageError(f"bootstrap {error}") from None
    return ",".join(f"[{host}]:{port}" if ":" in host else f"{host}:{port}" for host, port in found)


async def announce(options: Options, membership: Membership, ready: Callable[[str], None]) -> None:
    """Describe this worker in one line after it has joined the group."""
    await membership.joined.wait()
    names, store = ", ".join(options.subscriptions), without_login(options.store)
    ready(f"{options.group} is ready: {names} from {options.bootstrap}; store {store}; {options.guarantee.description}")


def open_history(options: Options, resources: contextlib.AsyncExitStack) -> Operations | None:
    """Open the history, if the worker has one. The workers of one machine may share the file."""
    if not options.history:
        return None
    try:
        file = resources.enter_context(HistoryFile(Path(values.path(str(options.history))), append=True))
        file.event("cluster", "info", "guarantee", options.guarantee.in_history, group=options.group)
    except OSError as error:
        raise UsageError(f"the history {options.history} cannot be written: {error.strerror}") from error
    return Operations(file, name_of(), group=options.group)


async def open_worker_store(options: Options) -> Store:
    """Open the store of the worker's group."""
    try:
        store = open_store(options.store, options.group)
        await connect(store.open, "the store is not responding")
    except (StoreError, WorkerError) as error:
        forget_variables(error)  # the libraries have passed the password from function to function
        if isinstance(error, WorkerError):
            raise
        raise UsageError(str(error)) from error
    return store


async def prepare_topics(options: Options) -> list[delay_topics.Names]:
    """Check the topics, and create missing ones for dead letters, routes, schedules and delays. Name those for delays.

    Each new topic has as many partitions as its source, and is as safe.
    """
    subscriptions = options.subscriptions
    written = {name: "target" for subscription in subscriptions.values() for name in subscription.targets}
    written |= {subscription.dead_letter: "dead-letter topic" for subscription in subscriptions.values()}
    kafka.check_security(options.bootstrap, options.kafka)
    all_settings = settings.of(options, name_of())
    new_cluster = partial(KnownCluster, options.bootstrap, all_settings)
    delayed = [
        await delay_topics.names_in_use(options.group, name, new_cluster)
        for name, one in subscriptions.items()
        if one.delayed
    ]
    undelayed = [name for name, one in subscriptions.items() if not one.delayed and not one.schedule]
    left_over = await delay_topics.left_over(options.group, undelayed, new_cluster)
    names = dict.fromkeys([*subscriptions, *written, *(name for one in delayed for name in one)])
    wanted, dead_letter_sources = [], {}
    with contextlib.closing(new_cluster(names)) as cluster:
        await cluster.refresh()
        topics.check(cluster, subscriptions)
        for name, kind in written.items():
            code = cluster.errors.get(name)
            if code == ErrorCode.TOPIC_AUTHORIZATION_FAILED:
                problem = f"the {kind} {name} cannot be used: {describe(topic_error(code, name))}"
                if kind != "target":
                    raise UsageError(f"{problem}; or {OWN_DEAD_LETTERS}")
                log.warning("%s; the partitions that need it will wait", problem)
            elif code and code != ErrorCode.INVALID_TOPIC_EXCEPTION:  # the attempt to create it gives the better text
                raise topic_error(code, name)
            elif name not in cluster.topics and kind == "target":
                wanted.append(await missing_target(name, subscriptions, cluster))
            elif name not in cluster.topics:
                sources = [topic for topic, subscription in subscriptions.items() if subscription.dead_letter == name]
                dead_letter_sources[name] = sources
        existing = [name for name, kind in written.items() if kind != "target" and name in cluster.topics]
        await check_dead_letter_topics(existing, cluster)
        new_targets = {topic.name for topic in wanted}
        for name, sources in dead_letter_sources.items():
            if new_targets.isdisjoint(sources):
                wanted.append(await missing_dead_letter_topic(name, sources, cluster))
        new_sources = new_targets & subscriptions.keys()
        scheduled = [name for name, subscription in subscriptions.items() if subscription.schedule]
        wanted += await schedule_topics.prepare(scheduled, cluster)
        for one in delayed:
            if one.source not in new_sources:
                hashed = dict(zip(one, delay_topics.hashed_names(options.group, one.source), strict=True))
                missing = await delay_topics.missing(one, cluster)
                wanted += [topic._replace(other_name=hashed[topic.name]) for topic in missing]
    if wanted:
        with contextlib.closing(Admin(options.bootstrap, all_settings)) as admin:
            created = await provide(admin, wanted)
        delayed = [delay_topics.Names(*(created.get(name, name) for name in one)) for one in delayed]
    if new_sources:  # the next attempt derives the topics for their delays and dead letters from them
        raise AnswerError(f"the brokers do not know the new topic {min(new_sources)} yet")
    for name in subscriptions:
        if name in cluster.missing and name not in written and name not in scheduled:
            log.warning("topic %s does not exist: the worker waits for it; create it, or correct its name", name)
    return delayed + left_over


def _with_due_topics(options: Options, delayed: list[delay_topics.Names]) -> Options:
    """Mark the subscriptions that get messages from a due topic."""
    subscriptions = dict(options.subscriptions)
    for source, wait, due in delayed:
        subscriptions[source] = attrs.evolve(subscriptions[source], has_due_topic=True)
        if subscriptions[source].delayed:
            continue
        advice = f"delete {wait} and {due} when no message waits"
        if settings.of(options, "")["isolation_level"] != "read_committed":
            raise UsageError(f"earlier delayed messages of {source} need isolation_level='read_committed': {advice}")
        log.info("%s no longer has delayed=True, but its waiting messages are still delivered: %s", source, advice)
    return attrs.evolve(options, subscriptions=subscriptions)


async def connect(
    attempt: Callable[[], Awaitable[Result]], failure: str, stopping: asyncio.Event | None = None
) -> Result | None:
    """Repeat a call until it succeeds, or the worker is stopped. After `CONNECT_SECONDS` raise `WorkerError` with this text."""
    last: Exception | None = None
    pause_seconds = FIRST_PAUSE_SECONDS
    try:
        async with asyncio.timeout(CONNECT_SECONDS) as limit:
            while stopping is None or not stopping.is_set():
                try:
                    return await attempt()
                except RefusedError as error:
                    raise WorkerError(str(error)) from error
                except ThrottledError as error:  # Kafka works, so this wait has no limit
                    log.warning("%s", error)
                    limit.reschedule(asyncio.get_running_loop().time() + error.seconds + CONNECT_SECONDS)
                    with contextlib.suppress(TimeoutError):
                        await asyncio.wait_for((stopping or asyncio.Event()).wait(), error.seconds)
                except (KafkaError, StoreUnavailable) as error:
                    last = error
                    await asyncio.sleep(pause_seconds)
                    pause_seconds = min(2 * pause_seconds, LONGEST_BACKOFF_SECONDS)
    except TimeoutError:
        raise WorkerError(failure if last is None else f"{failure}: {last}") from last
    return None
