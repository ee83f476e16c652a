"""The Kafka clients of one membership. A worker that joins again gets new ones."""

from __future__ import annotations

import contextlib
import uuid
from collections.abc import Awaitable, Callable

from aiokafka.errors import InvalidGroupIdError, InvalidSessionTimeoutError, KafkaError

from tautolog.history.operations import Operations
from tautolog.worker import settings
from tautolog.worker.connections.admin import Admin
from tautolog.worker.connections.cluster import KnownCluster
from tautolog.worker.connections.compressing import CompressingProducer
from tautolog.worker.connections.producer import Producer
from tautolog.worker.connections.refusals import DENIED, describe
from tautolog.worker.delay.delays import Delays
from tautolog.worker.delay.topics import Names
from tautolog.worker.errors import CutOff, WorkerError
from tautolog.worker.group.handovers import Handovers
from tautolog.worker.group.lifetime import Leaving
from tautolog.worker.group.member import Member, MemberIdentity
from tautolog.worker.group.same_store import StoreIdentity
from tautolog.worker.group.topics import Topics
from tautolog.worker.message import LETTER_CODECS
from tautolog.worker.monitoring.health import name_of
from tautolog.worker.options import Options
from tautolog.worker.telemetry.counters import Counters

FATAL = (*DENIED, InvalidGroupIdError, InvalidSessionTimeoutError)
"""Errors for which a retry does not help."""


class Clients:
    """Creates, starts and closes the clients.

    Attributes:
        name: The name of the worker.
        owner: Its name as an owner of leases. A worker that restarts or joins again is another owner.
        settings: The settings of the consumer.

    """

    def __init__(
        self,
        options: Options,
        delayed: list[Names],
        counters: Counters,
        history: Operations | None,
        identity: MemberIdentity,
        leaving: Leaving,
    ) -> None:
        self.name = name_of()
        self.settings = settings.of(options, self.name)
        self.admin = Admin(options.bootstrap, self.settings)
        self.delays = Delays(options, delayed, self.settings, self.admin, counters, history, leaving.begin)
        subscriptions = self.delays.subscriptions
        self.cluster = KnownCluster(options.bootstrap, self.settings, subscriptions)
        unique = uuid.uuid4().hex[:8]
        self.owner = f"{self.name}-{unique}"
        needs_leases = options.guarantee.leases
        self.store_identity = StoreIdentity(options.store, self.name, needs_leases=needs_leases)
        self.handovers = Handovers(self.store_identity, identity.seniority, needs_leases=needs_leases)
        announced = self.handovers.announced(self.settings)
        checks_members = needs_leases or options.guarantee.exactly_once
        self.member = Member(
            options.bootstrap, options.group, subscriptions, announced, identity, checks_members=checks_members
        )
        self.topics = Topics(subscriptions, self.cluster, self.member)
        of_producer = settings.of_producer(options, self.name)
        self.producer = Producer(options.bootstrap, of_producer)
        self.compressing = {
            codec: CompressingProducer(options.bootstrap, of_producer, codec) for codec in LETTER_CODECS.values()
        }

    async def start(self, resources: contextlib.AsyncExitStack, note_partitions: Callable[[], Awaitable[None]]) -> None:
        """Connect until `resources` is closed. `note_partitions` follows the first metadata. Raises `WorkerError`."""
        resources.callback(self.cluster.close)
        resources.callback(self.delays.close)
        resources.callback(self.admin.close)
        resources.push_async_callback(self.producer.close)
        for producer in self.compressing.values():
            resources.push_async_callback(producer.close)
        resources.push_async_callback(self.member.leave)
        try:
            await self.cluster.refresh()
            await note_partitions()
            if await self.delays.prepare():
                await self.cluster.refresh()
            await self.producer.start()
        except FATAL as error:
            raise WorkerError(f"this worker cannot start: {describe(error)}") from error
        except KafkaError as error:
            raise CutOff(describe(error)) from error
