"""Creates the parts of one broker and connects them.

This module decides nothing; each decision is in one of the packages. A node is a member of the metadata quorum, can
be the active controller, and is a broker that follows the committed metadata. A single broker is a cluster with one
node and runs the same code.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from typing import Final

from tautolog.core import few_copies
from tautolog.core.channel import BrokerChannel, ControllerChannel, Local
from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.configs.definitions import Resource
from tautolog.core.confirmed_metadata import ConfirmedMetadata
from tautolog.core.controller.brokers import Brokers
from tautolog.core.controller.claims import Claims
from tautolog.core.controller.config_changes import ignored_min_insync
from tautolog.core.controller.controller import Controller
from tautolog.core.controller.partitions import Partitions
from tautolog.core.controller.spreading import Spreading
from tautolog.core.disk_state import DiskState
from tautolog.core.errors import InvariantBroken, NodeRefused
from tautolog.core.forgotten_configs import ForgottenConfigs
from tautolog.core.groups.coordinator import GroupCoordinator
from tautolog.core.identity import NodeIdentity
from tautolog.core.lifecycle import Lifecycle
from tautolog.core.log.log import local_log_of
from tautolog.core.metadata.image import Image
from tautolog.core.metadata.listed import Listed
from tautolog.core.metadata.publisher import Changes, Metadata
from tautolog.core.partition.fetch.caught_up import CaughtUpFetches
from tautolog.core.partition.partition import Partition
from tautolog.core.partition.produce.refused import RefusedBatches
from tautolog.core.partition.replicas import Replicas
from tautolog.core.peers import Peers
from tautolog.core.producer_ids import ProducerIds
from tautolog.core.quorum.member import Timing
from tautolog.core.quorum.quorum import Quorum
from tautolog.core.quorum.records import Voter, VoterEndpoint
from tautolog.core.quorum.voters import Voters
from tautolog.core.quotas import Quotas
from tautolog.core.remote.place import DirectoryPlace
from tautolog.core.remote.port import ObjectStore
from tautolog.core.remote.reading import RemoteReads
from tautolog.core.remote.tiering import Tiering
from tautolog.core.repair.comparing import Comparisons
from tautolog.core.repair.confirming import Confirmations
from tautolog.core.repair.removed_files import RemovedFiles
from tautolog.core.repair.repairs import Repairs
from tautolog.core.repair.scrubber import Scrubber
from tautolog.core.runtime.barrier import needs_no_sync
from tautolog.core.runtime.limits import SHIPPED, NodeLimits
from tautolog.core.runtime.node import (
    CONTROLLERS,
    Address,
    Answer,
    Disconnect,
    Durable,
    Failure,
    FailureKind,
    Outcome,
    Peer,
    Request,
)
from tautolog.core.runtime.ports import Chance, NewerDataError, Storage, SyncFailed
from tautolog.core.runtime.protections import Protection
from tautolog.core.runtime.reloading import Part, interrupted
from tautolog.core.runtime.runtime import LocalToken, Runtime
from tautolog.core.runtime.situations import Situation
from tautolog.core.runtime.slices import Work
from tautolog.core.runtime.timers import Action
from tautolog.core.share.coordinator import ShareCoordinator
from tautolog.core.share.dead_letters import DeadLetters
from tautolog.core.share.fetches import ShareFetches
from tautolog.core.share.leader import ShareLeader
from tautolog.core.topic_creation import TopicCreation
from tautolog.core.transactions.coordinator import TransactionCoordinator
from tautolog.core.transactions.verification import Verification
from tautolog.protocol.errors import ErrorCode, ProtocolError
from tautolog.protocol.messages._base import Message
from tautolog.protocol.messages.broker_registration import Listener

CLIENTS: Final = "PLAINTEXT"
RELOAD_AGAIN_MS: Final = 5000
RETRY_MS: Final = 200


class Services(Runtime):
    """The parts of one broker.

    `settings` are broker configs with Kafka's names, checked by `BrokerConfig.check`. Clients connect to
    `listeners`, by default to one PLAINTEXT listener at `endpoint`. Other nodes connect to `node_endpoint`.
    `voters` are the controllers of a new cluster; by default, this node
    is the only one. None says that the metadata log on the disk must have them. `kept_data` says that the disk still has everything that this broker wrote before it stopped.
    `syncs_always` is `--fsync always`, and `syncs_at_intervals` is `--fsync interval`.
    `without` switches protections off, `reached` collects rare situations, and `limits` can be tiny, for a simulation.
    """

    def __init__(
        self,
        storage: Storage,
        chance: Chance,
        *,
        local: Local,
        node_id: int = 1,
        cluster_id: str,
        endpoint: Address = ("127.0.0.1", 9092),
        node_endpoint: Address | None = None,
        listeners: Sequence[Listener] = (),
        settings: Mapping[str, str] | None = None,
        directory_id: bytes = bytes(16),
        voters: Sequence[Voter] | None = (),
        kept_data: bool = False,
        syncs_always: bool = False,
        syncs_at_intervals: bool = False,
        place: DirectoryPlace | None = None,
        without: frozenset[Protection] = frozenset(),
        reached: set[Situation] | None = None,
        limits: NodeLimits = SHIPPED,
    ) -> None:
        identity = {"node.id": str(node_id), "broker.id": str(node_id), "process.roles": "broker,controller"}
        self.config = config = BrokerConfig(identity | dict(settings or {}))
        super().__init__(storage, chance, without, reached, limits.with_queues(config.get_int("queued.max.bytes")))
        self.syncs_always = syncs_always
        self.syncs_at_intervals = syncs_at_intervals
        self.node_id = node_id
        self.cluster_id = cluster_id
        self.endpoint = endpoint
        self.node_endpoint = node_endpoint or endpoint
        self.metadata = Metadata()
        self.object_store = ObjectStore(self, config)
        as_voter = VoterEndpoint(CONTROLLERS, *self.node_endpoint)
        if voters is not None and not voters:
            voters = [Voter(node_id, directory_id, [as_voter])]
        self.quorum = Quorum(
            self,
            self,
            node_id=node_id,
            directory_id=directory_id,
            cluster_id=cluster_id,
            voters=Voters(voters or ()),
            timing=_timing(config),
            endpoint=as_voter if "controller" in config.get_list("process.roles") else None,
            auto_join=config.get_bool("controller.quorum.auto.join.enable"),
        )
        self.quorum.log.losses.kept_data = kept_data
        self.quorum.log.losses.directory = config.data_directory
        self.controller = Controller(self, self.quorum, self.metadata, config)
        others = BrokerChannel(self, self.metadata, local, node_id)
        self.brokers = Brokers(self.controller)
        self.partitions = Partitions(self.controller, self.brokers)
        self.spreading = Spreading(self.controller, self.partitions, others)
        self.channel = ControllerChannel(self, self.quorum, self.metadata, local)
        for_clients = listeners or [Listener(CLIENTS, *endpoint, 0)]
        self.lifecycle = Lifecycle(
            self,
            self.channel,
            self.metadata,
            config,
            node_id=node_id,
            cluster_id=cluster_id,
            directory_id=directory_id,
            listeners=[*for_clients, Listener(CONTROLLERS, *self.node_endpoint, 0)],
            kept_data=kept_data,
            opening=lambda: (
                self.replicas.opening or self.replicas.flushing or self.replicas.replication.reports.pending
            ),
            before_stop=lambda then: self.replicas.synced_ends.before_stop(then),  # noqa: PLW0108  # it does not exist yet
        )
        self.identity = NodeIdentity(self.controller, config)
        self.forgotten_configs = ForgottenConfigs(self, config)
        self.peers = Peers(self.quorum, self.metadata, config, self.identity, self.lifecycle, self.node_endpoint)
        remote_reads = RemoteReads(self, self.metadata, config, self.object_store, cluster_id)
        self.kept_remote_reads = remote_reads.cache.room
        self.confirmed = ConfirmedMetadata(self.quorum, self.channel, self.metadata, config)
        self.replicas = Replicas(
            self, self.metadata, config, self.channel, remote_reads, node_id=node_id, when_confirmed=self.confirmed.when
        )
        self.replicas.changes_configs = self.forgotten_configs.opened
        self.replicas.watch.kept_data = kept_data
        self.tiering = Tiering(
            self,
            self.metadata,
            config,
            self.replicas,
            self.object_store,
            self.channel,
            node_id=node_id,
            cluster_id=cluster_id,
            place=place,
        )
        self.claims = Claims(self.controller, self.metadata, self.object_store, self.tiering.claim, cluster_id)
        self.repairs = Repairs(self, self.metadata, config, self.replicas.partitions, self.replicas.watch)
        self.repairs.stored_below = self.tiering.evidence.permitted
        self.comparisons = Comparisons(self, self.metadata, self.replicas, self.node_id)
        self.confirmations = Confirmations(self)
        self.scrubber = Scrubber(self, self.metadata, config, self.replicas, self.quorum)
        self.disk = DiskState(self, self.quorum, self.lifecycle, self.replicas, self.tiering)
        self.removed_files = RemovedFiles(self, self.replicas, self.quorum, self.disk)
        self.quotas = Quotas(self, self.metadata, config)
        self.fetches = CaughtUpFetches(self, self.metadata, config, self.replicas, self.quotas)
        self.topic_creation = TopicCreation(self, self.quorum, self.channel, self.metadata, config)
        self.groups = GroupCoordinator(self, self.metadata, config, self.replicas, others, self.topic_creation)
        self.producer_ids = ProducerIds(self.channel, self.lifecycle, node_id)
        self.refused_batches = RefusedBatches()
        self.verification = Verification(self, self.metadata, self.replicas, others)
        self.transactions = TransactionCoordinator(
            self, self.metadata, config, self.replicas, others, self.producer_ids
        )
        self.share_coordinator = ShareCoordinator(self, self.metadata, config, self.replicas)
        self.share_fetches = ShareFetches(self, self.metadata, config, self._share_leader(others), self.quotas)
        self.listed = Listed(self, self.metadata)
        self.problems.watch(lambda: few_copies.problems(self.metadata, config, node_id))
        self._has_checked_min_insync = False
        self._subscribe()

    def _share_leader(self, others: BrokerChannel) -> ShareLeader:
        dead_letters = DeadLetters(
            self, self.metadata, self.config, others, self.topic_creation, self.replicas.remote_reads
        )
        return ShareLeader(self, self.metadata, self.config, self.replicas, others, dead_letters)

    def _subscribe(self) -> None:
        """Tell the parts about each change of the metadata, in this order."""
        for subscriber in (
            self._note_configs,
            self._configure,
            lambda _changes: self._check_min_insync(self.image),
            self.listed.changed,
            self.replicas.changed,
            self.fetches.changed,
            self.tiering.changed,
            self.groups.changed,
            self.transactions.changed,
            self.share_coordinator.changed,
            self.share_fetches.changed,
            self.lifecycle.changed,
        ):
            self.metadata.subscribe(partial(self._tell, subscriber))

    def _note_configs(self, changes: Changes) -> None:
        if changes.removal_rules:
            self.quorum.log.losses.note_config(self.metadata.end_offset)
        elif changes.configs:
            self.quorum.log.losses.note_use()

    def _tell(self, subscriber: Callable[[Changes], None], changes: Changes) -> None:
        """The later subscribers need the change, too, even if this one fails."""
        try:
            subscriber(changes)
        except Exception as error:  # noqa: BLE001  # a failure stays where it happened
            self.recover("a change of the metadata", error)
            self.after(RELOAD_AGAIN_MS, self.metadata.publish)  # for the rest of the change, such as a new partition

    def recover(self, what: str, error: Exception) -> None:
        """Contain an exception that has ended a step, and load the parts again that it has interrupted."""
        found = interrupted(error)
        used = {part if isinstance(part, Partition) else local_log_of(part) for part in found.objects} - {None}
        partitions = (
            [one for one in self.replicas.partitions.values() if one in used or one.log.local in used] if used else []
        )
        reloads: dict[Part, list[Action]] = {
            Part.REPLICATION: [self.replicas.replication.reload],
            Part.GROUPS: [self.groups.reload],
            Part.TRANSACTIONS: [self.transactions.reload],
            Part.SHARE: [self.share_coordinator.reload, self.share_fetches.reload],
            Part.JOURNALS: [one.journal.resume for one in (self.groups, self.transactions, self.share_coordinator)],
            Part.LIFECYCLE: [self.lifecycle.reload],
            Part.QUORUM: [self._reload_quorum_soon],
        }
        # partitions come first, because the coordinators read them
        needed: list[Action] = [partial(self.replicas.reload, one) for one in partitions]
        needed += [reload for part in reloads if part in found.parts for reload in reloads[part]]
        self.contain(what, error)
        for reload in needed:
            self._reload(reload)

    def end_request(self, sender: Peer, request: Request, error: Exception) -> None:
        """End a request whose handler has raised an exception. A `ProtocolError` is the fault of the client, any other is a bug.

        The client cannot know what was done, and a closed connection says exactly this. A forwarded request gets an error instead,
        because the other broker would send it again after a closed connection, and has more requests on this connection.
        """
        invalid = isinstance(error, ProtocolError)
        local = isinstance(request.token, LocalToken)
        if sender.forwarder is not None and (local or not isinstance(error, NodeRefused)):
            code = ErrorCode.INVALID_REQUEST if invalid else ErrorCode.UNKNOWN_SERVER_ERROR
            self.reply(request.token, code, Durable.NOTHING)
        elif local:
            invalid = False  # this node has made the request
            self.after(RETRY_MS, partial(request.token.then, Failure(FailureKind.RESET, repr(error))))
        else:
            self.outbox.append(Disconnect(sender, str(error) if invalid else ""))
        if not invalid:
            self.recover(type(request.body).__name__, error)

    def _reload(self, reload: Action) -> None:
        try:
            reload()
        except Exception as error:  # noqa: BLE001  # the other parts still serve
            self.contain("the recovery from an exception", error)
            self.after(RELOAD_AGAIN_MS, partial(self._reload, reload))

    def _reload_quorum_soon(self) -> None:
        """Reload the quorum in a step of its own, because the quorum may be further up on the stack, in a commit, and must not change its role there."""
        self.after(0, self.quorum.reload)

    @property
    def image(self) -> Image:
        """The state of the cluster that this node knows."""
        return self.metadata.image

    def _configure(self, changes: Changes) -> None:
        """Apply the configs that were set on this broker or on all brokers."""
        if any(kind == Resource.BROKER for kind, _ in changes.configs):
            self._use_stored_configs()

    def _check_min_insync(self, image: Image) -> None:
        """Warn once, when the metadata is first up to date. Earlier, a value that has since been raised would count."""
        if not self._has_checked_min_insync:
            self._has_checked_min_insync = True
            if warning := ignored_min_insync(image, self.config):
                self.report("warning", warning)

    def _use_stored_configs(self) -> None:
        configs = self.image.configs
        for_all = configs.get((Resource.BROKER, ""), {})
        for_this = configs.get((Resource.BROKER, str(self.node_id)), {})
        self.config.change(for_all=for_all, for_this=for_this)

    def answer(self, request: Request, message: Message) -> None:
        """Respond in a later step to a request that may need no sync, as if its handler had returned the response."""
        self.reply(request.token, message, Durable.NOTHING if needs_no_sync(request) else Durable.DATA)

    def forward(
        self, client: Peer, request: Request, body: Message, finish: Callable[[Message], Message] | None = None
    ) -> None:
        """Send a client's request to the active controller, and its answer to the client.

        `finish` may add something to the answer.
        """

        def forwarded(outcome: Outcome) -> None:
            if isinstance(outcome, Answer) and isinstance(outcome.message, Message):
                answer = outcome.message if finish is None else finish(outcome.message)
                self.channel.caught_up(partial(self.reply, request.token, answer, Durable.NOTHING))
            elif isinstance(outcome, Answer):
                self.outbox.append(Disconnect(client, f"the controller has refused the request: {outcome.message!r}"))
            elif outcome.kind is FailureKind.TOO_LARGE:
                self.outbox.append(Disconnect(client, outcome.text))
            elif outcome.kind is FailureKind.UNSUPPORTED:
                self.outbox.append(Disconnect(client, "the active controller is too old for this request"))
            else:
                self.outbox.append(Disconnect(client, "no controller has answered in time"))

        versions = request.version, request.version
        self.channel.send(request.key, versions, body, forwarded, client=client)

    # called by the quorum: see `StateMachine`

    def restoring(self, values: Iterable[bytes], end_offset: int) -> Work:
        """Replace the metadata by a snapshot."""
        return self._applying(self.metadata.restoring(values, end_offset), end_offset)

    def committing(self, values: list[bytes], end_offset: int) -> Work:
        """Apply committed metadata."""
        return self._applying(self.metadata.committing(values, end_offset), end_offset)

    def _applying(self, work: Work, end_offset: int) -> Work:
        """A node with a half applied record would disagree with all others for ever, so it stops."""
        try:
            yield from work
            self.identity.applied(self.image)
            self.peers.look()
            if "broker" not in self.config.get_list("process.roles"):  # only a broker publishes its metadata
                self._use_stored_configs()
        except (InvariantBroken, NewerDataError, SyncFailed):
            raise
        except Exception as error:
            if self.metadata.end_offset != end_offset:
                raise InvariantBroken(f"committed metadata cannot be applied: {error!r}") from error
            self.recover("the work after a change of the metadata", error)

    def snapshot(self) -> Sequence[bytes]:
        return self.metadata.snapshot()

    def lead(self, epoch: int) -> None:
        """Become the active controller."""
        self.report("info", f"this node is the active controller, in epoch {epoch}")
        self.metadata.loaded = True
        self.controller.lead()
        self._check_min_insync(self.controller.image)  # a node that is only a controller publishes no metadata
        self.brokers.lead()
        self.partitions.lead()
        self.spreading.lead()
        self.claims.lead()
        self.channel.lead()

    def step_down(self) -> None:
        """Stop being the active controller."""
        self.claims.step_down()
        self.spreading.step_down()
        self.partitions.step_down()
        self.brokers.step_down()
        self.controller.step_down()


def _timing(config: BrokerConfig) -> Timing:
    """The timeouts and the limits of the quorum."""
    return Timing(
        config.get_int("controller.quorum.election.timeout.ms"),
        config.get_int("controller.quorum.fetch.timeout.ms"),
        config.get_int("controller.quorum.election.backoff.max.ms"),
        config.get_int("controller.quorum.request.timeout.ms"),
        config.get_int("controller.quorum.retry.backoff.ms"),
        config.get_int("controller.quorum.fetch.max.bytes"),
        config.get_int("metadata.log.max.record.bytes.between.snapshots"),
    )
