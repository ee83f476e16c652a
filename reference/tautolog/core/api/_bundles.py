"""Decides which Produce requests are one *bundle*, which the broker handles in one step.

A bundle looks like one request with all their batches (`tautolog.protocol.bundles`). A few rules are about a request and not about a batch. A
bundle ends where such a rule could give another result for it than for its single requests: at the request that exceeds a quota, before one
whose transaction the coordinator must confirm, and with `acks=0` at another partition or a request with several batches.

The requests of a bundle have the same version, client id, transactional id, `acks`, timeout and topic, and together at most 128 batches and
1 MiB. A single request is a bundle of one, so there is no second path, and any division into bundles gives the same answers and files
(`tests/properties/core/test_produce_bundles.py`). Permissions, the quota and the write happen once for a bundle; each batch has its own checks
and its offset. A bundle that the ACLs refuse is one line in the audit log.

In a *shared* bundle, each request comes from another connection, and has one batch for the same partition. The broker sees only the first
sender. So requests share a bundle only if no rule can tell their senders apart (`may_share`).
"""

from __future__ import annotations

from bisect import bisect_right
from itertools import accumulate

from tautolog.core.api._checked import is_transactional, survey
from tautolog.core.api._verified import continues_transaction
from tautolog.core.metadata.names import INTERNAL
from tautolog.core.quotas import PRODUCED
from tautolog.core.runtime.node import CONTROLLERS, Peer, Request
from tautolog.core.services import Services
from tautolog.protocol.messages.produce import PartitionProduceData, ProduceRequest


def bundle_length(broker: Services, peer: Peer, request: Request) -> int:
    """Return how many requests from the beginning of `request.bundle` are one step: at least one. This changes nothing."""
    body = request.body
    assert isinstance(body, ProduceRequest)
    if peer.listener == CONTROLLERS:
        return 1
    batches = body.topic_data[0].partition_data
    usable = len(batches)
    if body.transactional_id is not None:
        usable = _in_open_transaction(broker, body)
    elif survey(body)[1]:  # such a batch refuses its whole request
        usable = [is_transactional(data.records) for data in batches].index(True)
    if not body.acks:
        # A request is appended as a whole, even after a refused batch, but a bundle stops there. So each may have only one.
        single = next((number for number, count in enumerate(request.bundle) if count != 1), usable)
        usable = min(usable, single, _of_one_partition(batches))
    if usable == len(batches) and not broker.image.quotas:
        return len(request.bundle)
    ends = list(accumulate(request.bundle))
    length = bisect_right(ends, usable)
    room = broker.quotas.room(PRODUCED, peer, request.client_id)
    if room is not None:  # the request that exceeds the quota is the last one, because the next must wait
        sizes = accumulate(len(data.records or b"") for data in batches)
        length = min(length, 1 + bisect_right(ends, bisect_right(list(sizes), room)))
    return max(length, 1)


def may_share(broker: Services, peer: Peer, request: Request) -> bool:
    """Whether a request with one topic is appended at once, and treated alike for all senders with the same permissions."""
    body = request.body
    assert isinstance(body, ProduceRequest)
    # Quotas, the throttle of a tiered topic, and the closed connection after a refusal with acks=0 each concern one sender.
    if peer.listener == CONTROLLERS or broker.image.quotas or not body.acks or body.transactional_id is not None:
        return False
    topic = body.topic_data[0]
    known = broker.image.by_id.get(topic.topic_id)
    partition = broker.replicas.partitions.get(
        (topic.name if known is None else known.name, topic.partition_data[0].index)
    )
    if partition is None or partition.topic in INTERNAL or partition.log.local.config.remote_storage_enable:
        return False
    # If the bundle had to wait for its turn, later requests on the same connections could overtake the bundle.
    small, transactional = survey(body)
    return small and not transactional and peer.connection not in broker.replicas.long_requests.waiting


def _of_one_partition(batches: list[PartitionProduceData]) -> int:
    """With `acks=0`, a refused batch ends the connection. Only within a partition is it known before later batches are written."""
    index = batches[0].index
    return next((number for number, data in enumerate(batches) if data.index != index), len(batches))


def _in_open_transaction(broker: Services, body: ProduceRequest) -> int:
    """Count the first batches that need no question to the coordinator, whose answer would be for one request."""
    topic = body.topic_data[0]
    known = broker.image.by_id.get(topic.topic_id)
    name = topic.name if known is None else known.name
    first = None
    for number, data in enumerate(topic.partition_data):
        producer = continues_transaction(broker, (name, data.index), data.records)
        first = first or producer
        if producer is None or producer != first:
            return number
    return len(topic.partition_data)
