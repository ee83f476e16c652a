"""Sends requests to the active controller or to another broker, in this process or in another one.

If there is no controller or it does not answer, the channel sends the request again until the time is over. So the
controller may execute a request twice. As in Kafka, the requests are designed for this.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final, TypeAlias

from tautolog.core.metadata.publisher import Metadata
from tautolog.core.quorum.member import TOPIC
from tautolog.core.quorum.quorum import Quorum
from tautolog.core.runtime.node import CONTROLLERS, ITSELF, Answer, Durable, Failure, FailureKind, Outcome, Peer
from tautolog.core.runtime.runtime import LocalToken, Runtime, Then
from tautolog.core.runtime.timers import Action, Timer
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages._base import Message
from tautolog.protocol.messages.describe_quorum import (
    DescribeQuorumRequest,
    DescribeQuorumRequestPartitionData,
    DescribeQuorumRequestTopicData,
    DescribeQuorumResponse,
)

CHANNEL: Final = "controller"
FORWARDED: Final = "forwarded"
"""The connection for forwarded requests of clients. They have their own, because a client chooses their size and their number."""
_FINAL: Final = frozenset({FailureKind.UNSUPPORTED, FailureKind.TOO_LARGE})
DESCRIBE_QUORUM: Final = api_keys.DESCRIBE_QUORUM, (2, 2)
_PARTITION: Final = DescribeQuorumRequestPartitionData(0)
RETRY_MS: Final = 20
TRY_MS: Final = 3000
"""The timeout for one controller. After that, there may be another one."""
TIMEOUT_MS: Final = 30_000
_NO_ANSWER: Final = Failure(FailureKind.TIMED_OUT, "the controller has not answered")

Local: TypeAlias = Callable[[int, int, Message, Peer | None, LocalToken], None]
"""Handles a request in this process: key, version, body, client, and the token for the answer."""


class ControllerChannel:
    """Sends the requests of one node to the active controller. If this node is the controller, `local` handles them."""

    def __init__(self, runtime: Runtime, quorum: Quorum, metadata: Metadata, local: Local) -> None:
        self._runtime = runtime
        self._quorum = quorum
        self._metadata = metadata
        self._local = local
        self._waiting: dict[Timer, Action] = {}

    def send(
        self,
        key: int,
        versions: tuple[int, int],
        body: Message,
        then: Then,
        *,
        timeout_ms: int = TIMEOUT_MS,
        client: Peer | None = None,
        channel: str = CHANNEL,
    ) -> None:
        """Send a request. `then` gets the answer, or a failure after `timeout_ms`.

        `client` is the sender of a forwarded request.
        """
        ended = False

        def end(outcome: Outcome) -> None:
            nonlocal ended
            if not ended:
                ended = True
                lost.cancel()
                then(outcome)

        # An exception between two attempts would leave the sender waiting for ever, and a broker without its next heartbeat.
        lost = self._runtime.after(timeout_ms + TRY_MS, partial(end, _NO_ANSWER))
        deadline_ms = self._runtime.now.monotonic_ms + timeout_ms
        self._try(deadline_ms, channel if client in {None, ITSELF} else FORWARDED, key, versions, body, client, end)

    def _try(
        self,
        deadline_ms: int,
        channel: str,
        key: int,
        versions: tuple[int, int],
        body: Message,
        client: Peer | None,
        then: Then,
    ) -> None:
        runtime, quorum = self._runtime, self._quorum
        left_ms = deadline_ms - runtime.now.monotonic_ms
        if left_ms <= 0:
            then(Failure(FailureKind.TIMED_OUT, "there is no active controller"))
            return
        again = partial(self._try, deadline_ms, channel, key, versions, body, client, then)

        def outcome(result: Outcome) -> None:
            if (isinstance(result, Answer) and not _elsewhere(result.message)) or (
                isinstance(result, Failure) and result.kind in _FINAL
            ):
                then(result)
            else:
                self._later(again)

        if quorum.leader is not None:
            self._local(key, versions[1], body, client, LocalToken(versions[1], outcome))
            return
        address = None if quorum.controller_id == quorum.node_id else quorum.address(quorum.controller_id)
        if address is None:
            self._later(again)
            return
        timeout_ms = min(left_ms, TRY_MS)
        runtime.call(
            address, channel, key, versions, body, outcome, timeout_ms=timeout_ms, after=Durable.NOTHING, client=client
        )

    def _later(self, again: Action) -> None:
        """Try again after a short time, or when this node becomes the controller."""

        def due() -> None:
            del self._waiting[timer]
            again()

        timer = self._runtime.after(RETRY_MS, due)
        self._waiting[timer] = again

    def lead(self) -> None:
        """This node is the controller now: handle all waiting requests."""
        waiting, self._waiting = self._waiting, {}
        for timer, again in waiting.items():
            timer.cancel()
            again()

    def caught_up(self, then: Action) -> None:
        """Run `then` when this node has applied all metadata that is committed now.

        So a client can use a new topic at once, on the same broker. In Apache Kafka, that first write can fail. The cost is one more request
        between two nodes for each change of the metadata.
        """

        def known(answer: DescribeQuorumResponse | None) -> None:
            self._metadata.when(0 if answer is None else answer.topics[0].partitions[0].high_watermark, then)

        self.describe_quorum(known)

    def describe_quorum(
        self, then: Callable[[DescribeQuorumResponse | None], None], *, timeout_ms: int = TIMEOUT_MS
    ) -> None:
        """Give `then` the answer of a node that takes itself for the active controller, or None. This node answers in this call."""
        if self._quorum.leader is not None:
            then(self._quorum.describe())
            return

        def ended(outcome: Outcome) -> None:
            answer = outcome.message if isinstance(outcome, Answer) else None
            then(answer if isinstance(answer, DescribeQuorumResponse) and answer.topics else None)

        body = DescribeQuorumRequest([DescribeQuorumRequestTopicData(TOPIC, [_PARTITION])])
        self.send(*DESCRIBE_QUORUM, body, ended, timeout_ms=timeout_ms, client=ITSELF)


class BrokerChannel:
    """Sends the requests of one node to any broker of the cluster, also to this one."""

    def __init__(self, runtime: Runtime, metadata: Metadata, local: Local, node_id: int) -> None:
        self._runtime = runtime
        self._metadata = metadata
        self._local = local
        self._node_id = node_id
        self._slow: set[tuple[int, str]] = set()
        """The brokers and channels whose last request of `send_repeatable` has taken longer than usual."""

    def send(
        self,
        node_id: int,
        channel: str,
        key: int,
        versions: tuple[int, int],
        body: Message,
        then: Then,
        *,
        timeout_ms: int,
    ) -> None:
        """Send a request once. `then` gets the answer or a failure in a later step."""
        if node_id == self._node_id:
            self._local(key, versions[1], body, None, LocalToken(versions[1], then, Durable.DATA))
            return
        broker = self._metadata.image.brokers.get(node_id)
        address = None if broker is None else broker.endpoint(CONTROLLERS)
        if address is None:
            self._runtime.after(0, partial(then, Failure(FailureKind.UNREACHABLE, f"broker {node_id} is unknown")))
        else:
            self._runtime.call(address, channel, key, versions, body, then, timeout_ms=timeout_ms)

    def send_repeatable(
        self,
        node_id: int,
        channel: str,
        key: int,
        versions: tuple[int, int],
        body: Message,
        then: Then,
        *,
        usual_ms: int,
    ) -> None:
        """`send` for a request that waits for a disk, and that is safe to repeat.

        It times out after `usual_ms`, so that a broken connection is replaced soon. But a retry gets the time of `send_slow`, because
        each response may be late: with `--fsync always`, or behind other responses on its connection.
        """
        sent_ms = self._runtime.now.monotonic_ms

        def ended(outcome: Outcome) -> None:
            has_timed_out = isinstance(outcome, Failure) and outcome.kind is FailureKind.TIMED_OUT
            if has_timed_out or self._runtime.now.monotonic_ms - sent_ms >= usual_ms:
                self._slow.add((node_id, channel))
            elif isinstance(outcome, Answer):
                self._slow.discard((node_id, channel))
            then(outcome)

        if (node_id, channel) in self._slow:
            self.send_slow(node_id, channel, key, versions, body, ended, usual_ms=usual_ms)
        else:
            self.send(node_id, channel, key, versions, body, ended, timeout_ms=usual_ms)

    def send_slow(
        self,
        node_id: int,
        channel: str,
        key: int,
        versions: tuple[int, int],
        body: Message,
        then: Then,
        *,
        usual_ms: int,
    ) -> None:
        """`send` with `TIMEOUT_MS`. After each `usual_ms`, give up if the broker is fenced or has restarted, so that no failover waits."""
        first, waiting = self._metadata.image.brokers.get(node_id), [then]
        timer: Timer

        def end(outcome: Outcome) -> None:
            timer.cancel()
            if waiting:
                waiting.pop()(outcome)

        def check() -> None:
            nonlocal timer
            broker = self._metadata.image.brokers.get(node_id)
            if first is None or broker is None or broker.fenced or broker.epoch != first.epoch:
                end(Failure(FailureKind.TIMED_OUT, f"broker {node_id} was fenced or restarted before it responded"))
            else:
                timer = self._runtime.after(usual_ms, check)

        self.send(node_id, channel, key, versions, body, end, timeout_ms=TIMEOUT_MS)
        timer = self._runtime.after(usual_ms, check)


def _elsewhere(answer: Message | ErrorCode) -> bool:
    """Return whether the node answered that it is not the active controller."""
    return (answer if isinstance(answer, ErrorCode) else getattr(answer, "error_code", 0)) == ErrorCode.NOT_CONTROLLER
