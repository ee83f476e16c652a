"""The broker as a node: it finds the handler of each request.

The caller passes in requests, time, random numbers and a disk, and takes effects out of the outbox (see
`tautolog.core.runtime.node`). The broker does not see bytes, sockets or clocks. An invalid request can close its
connection, and so can a bug in its handler. Neither stops the broker.

If only the active controller can execute a request, the broker forwards it.

An operator restarts a node, and forgets `authorizer.class.name`. Kafka then opens all topics. This node applies the
stored ACLs all the same, unless the config is empty on purpose. It does so until it stops, so that the deletion of the
last ACL grants nothing. But it does not authorize other nodes, because `super.users` may be forgotten, too, and a
node that refuses its own cluster stops the clients that have permissions.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterator
from functools import partial
from typing import Any, Final

from tautolog.core import api, forgotten_configs
from tautolog.core.api import _lists
from tautolog.core.api._bundles import bundle_length, may_share
from tautolog.core.configs.definitions import AUTHORIZER, STANDARD_AUTHORIZER
from tautolog.core.runtime.barrier import needs_no_sync, node_needs_no_sync
from tautolog.core.runtime.node import CONTROLLERS, ITSELF, Disconnect, Durable, Left, Peer, Ready, Reply, Request
from tautolog.core.runtime.ports import Chance, Instant, Storage
from tautolog.core.runtime.problems import OwnProblem
from tautolog.core.runtime.runtime import REFUSAL_MS, LocalToken
from tautolog.core.security import audit
from tautolog.core.services import Services
from tautolog.protocol.messages._base import Message
from tautolog.protocol.messages.api_keys import API_VERSIONS

FORGET_RECORDS_MS: Final = 60_000
"""A request that a bug has ended never releases its records, so these records stop counting this long after the end of
their connection."""
_NOTHING: Final = Durable.NOTHING
_DATA: Final = Durable.DATA
"""Each request needs one of these, and Python 3.11 is slow to look up the member of an enum."""


def _forgotten_authorizer() -> Iterator[OwnProblem]:
    yield OwnProblem(
        forgotten_configs.KIND,
        f"was started without {AUTHORIZER}, but authorizes its clients, because the cluster has ACLs",
        f"restart it with its super.users and --set {AUTHORIZER}={STANDARD_AUTHORIZER}; "
        f"or, to switch authorization off, with --set {AUTHORIZER}=",
    )


class Broker(Services):
    """One broker of a cluster. `Services` explains the arguments."""

    def __init__(self, storage: Storage, chance: Chance, **options: Any) -> None:
        super().__init__(storage, chance, local=self._serve_itself, **options)
        self._handlers = api.for_clients()
        self._node_handlers: Callable[[], api.Table] = api.for_nodes
        if self.config.get_bool(audit.CHANGES):
            from tautolog.core.security.changes import audited  # noqa: PLC0415  # most brokers start without it

            self._handlers = audited(self._handlers)
            with_audit = audited(api.for_nodes())
            self._node_handlers = lambda: with_audit
        self._checks_permissions = False
        self._checks_nodes = bool(self.config.get_str(AUTHORIZER))
        if self._checks_nodes:
            self._guard_handlers()
        self.metadata.subscribe(lambda _: self._apply_stored_acls())

    def _guard_handlers(self) -> None:
        from tautolog.core.permissions.guard import guarded  # noqa: PLC0415  # most brokers start without it

        self._checks_permissions = True
        self._handlers = guarded(self, self._handlers, checks_nodes=self._checks_nodes)
        for_nodes = guarded(self, self._node_handlers(), checks_nodes=self._checks_nodes)
        self._node_handlers = lambda: for_nodes

    def _apply_stored_acls(self) -> None:
        """Call this only when the image is up to date, because an older one may have ACLs that are deleted."""
        if not self.metadata.image.acls.by_id or self.config.is_set(AUTHORIZER):
            return
        self.config.keep({AUTHORIZER: STANDARD_AUTHORIZER})
        self._guard_handlers()
        self.problems.watch(_forgotten_authorizer)
        for problem in _forgotten_authorizer():
            self.report("warning", f"this node {problem.text}; {problem.advice}")

    def lead(self, epoch: int) -> None:
        """Become the active controller. A node that is only a controller has published no metadata before."""
        self._apply_stored_acls()
        super().lead(epoch)

    def start(self, now: Instant) -> None:
        """Start with the data on the disk and join the cluster.

        The effect `Ready` says when clients can connect. Raises `StorageError`.
        """
        self.now = self.clock.read(now)
        self.identity.start()
        self.forgotten_configs.start()
        self.quorum.start()
        self.peers.start()
        self.scrubber.start()
        self.removed_files.start()
        if "broker" in self.config.get_list("process.roles"):
            self.lifecycle.start()
        else:
            self.outbox.append(Ready())

    def receive(self, now: Instant, sender: Peer, message: Request) -> None:
        """Handle one request. The answer is in the outbox now, or after a later step."""
        self.now = self.clock.read(now)
        handle = self._handlers.get((message.key, message.version))
        try:
            if message.size > _lists.MOST_ENTRIES and sender.listener != CONTROLLERS:  # an entry has at least one byte
                _lists.check_entries(self, message.body)
            if handle is None or sender.listener == CONTROLLERS:
                handle = self._other(sender, message)
                if handle is None:
                    return
            answer = handle(self, sender, message)
            if answer is not None:
                is_free = node_needs_no_sync(message) if sender.listener == CONTROLLERS else needs_no_sync(message)
                self.outbox.append(Reply(message.token, answer, _NOTHING if is_free else _DATA))
        except Exception as error:  # noqa: BLE001  # a failure stays where it happened
            self.end_request(sender, message, error)

    def bundle_length(self, now: Instant, sender: Peer, message: Request) -> int:
        """Return how many Produce requests from the beginning of a bundle `receive` may get as one. This is not a step."""
        self.now = self.clock.read(now)
        return bundle_length(self, sender, message)

    def sharers(self, sender: Peer, message: Request) -> Hashable:
        """Return a value that is equal for the senders with whom a Produce request may share a bundle, or None. This is not a step."""
        if not may_share(self, sender, message):
            return None
        return (sender.principal, sender.host) if self._checks_permissions else ()

    def may_act_as_node(self, principal: str) -> bool:
        """Whether this node would serve another one with this principal, from any host. This is not a step."""
        if not self._checks_nodes:
            return True
        from tautolog.core.permissions.authorizer import Authorizer  # noqa: PLC0415  # most brokers start without it

        node = Peer(ITSELF.connection, "", CONTROLLERS, principal)
        return Authorizer(self.metadata, self.config).allows_node(node)

    def _other(self, sender: Peer, message: Request) -> api.Handle | None:
        """Return the handler for a request of a node, or for a rare request of a client.

        None means that the request is done.
        """
        key_and_version = message.key, message.version
        if sender.listener == CONTROLLERS:
            if not self.identity.admits(message):
                self.after(REFUSAL_MS, partial(self._disconnect, sender.forwarder or sender))
                return None
            forwarded = sender.forwarder is not None
            if self.quorum.leader is None and (refusal := api.refused(message.key, forwarded=forwarded)) is not None:
                self.reply(message.token, refusal, Durable.NOTHING)
                return None
            handle = self._node_handlers().get(key_and_version)
        elif key_and_version in api.for_controller():
            self.forward(sender, message, message.body)
            return None
        else:
            handle = None
        if handle is None:
            if message.key == API_VERSIONS:
                return api.handlers()[API_VERSIONS].handle
            text = f"API key {message.key} version {message.version} is not served"
            self.outbox.append(Disconnect(sender, text))
        return handle

    def _disconnect(self, node: Peer) -> None:
        """Both nodes learn the reason from their comparison, so the log needs no line for each request."""
        self.outbox.append(Disconnect(node, "", Durable.NOTHING))

    def _serve_itself(self, key: int, version: int, body: Message, client: Peer | None, token: LocalToken) -> None:
        """Execute a request of this node or of a client as the active controller."""
        sender = ITSELF
        if client is not None and client is not ITSELF:
            sender = Peer(ITSELF.connection, client.host, CONTROLLERS, client.principal, ITSELF)
        request = Request(key, version, None, body, token)
        try:
            answer = self._node_handlers()[key, version](self, sender, request)
        except Exception as error:  # noqa: BLE001  # a failure stays where it happened
            self.end_request(sender, request, error)
            return
        if answer is not None:
            self.reply(token, answer)

    def disconnected(self, now: Instant, sender: Peer) -> None:
        """A connection has ended, so its open requests need no answer."""
        self.now = self.clock.read(now)
        try:
            self.fetches.waiting.forget(sender.connection)
            self.share_fetches.forget(sender.connection)
            self.kept_answers.release_batch(sender.connection)
            if sender.connection in self.kept_records.held:
                self.after(FORGET_RECORDS_MS, partial(self.kept_records.release_all, sender.connection))
            if self.quorum.leader is not None:
                self.brokers.disconnected(sender.connection)
        except Exception as error:  # noqa: BLE001  # a failure stays where it happened
            self.recover("the end of a connection", error)

    def unreplicated(self) -> Callable[[], int]:
        """Return a function that counts how many of the present records a next leader might still lack. Neither is a step."""
        led = [(one, one.log_end_offset) for one in self.replicas.partitions.values() if one.leads]
        behind = [(one, end) for one, end in led if end > one.high_watermark]
        # With too few replicas in sync, the high watermark stands still and says nothing about the followers.
        return lambda: sum(
            max(end - one.high_watermark, 0)
            for one, end in behind
            if one.leads and len(one.isr) > 1 and one.has_min_isr()
        )

    def leave(self, now: Instant) -> None:
        """Prepare for a stop: other brokers become the leaders of this broker's partitions.

        The effect `Left` says when that is done.
        """
        self.now = self.clock.read(now)
        self.lifecycle.leave(self._left)

    def _left(self) -> None:
        self.quorum.end_epoch()
        self.outbox.append(Left())

    def stop(self, now: Instant) -> None:
        """Stop cleanly: write the checkpoints and sync all files."""
        self.now = self.clock.read(now)
        self.removed_files.close()
        self.replicas.close()
        self.quorum.stop()
        self.storage.sync_all()
