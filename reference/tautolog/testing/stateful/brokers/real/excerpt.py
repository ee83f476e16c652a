"""Writes the calls of a background producer around its held request as steps of their own.

What a late request does depends on the call during which it arrives. On real brokers, the workload never makes the same calls at the
same moments again. These steps each wait for their result, so they keep the order of the failed run.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from tautolog.protocol.messages import api_keys as keys
from tautolog.testing.stateful.brokers.features import api_name
from tautolog.testing.stateful.clients.base import REQUEST_MS, HeldRequest
from tautolog.testing.stateful.session import Session

_WITH_RETRIES: Final = {"timeout_ms": 5 * REQUEST_MS}


def excerpt(session: Session, hold: HeldRequest, workload: Mapping[str, Any]) -> list[dict[str, Any]]:
    """The steps from the transaction of the request to the one in which it has arrived, or none if no steps can make that request.

    `workload` has the arguments of `start_workload`.
    """
    sends = [call for call in session.around.sends.values() if call.client == hold.client and call.sent.transaction]
    before = [call for call in sends if call.at_ms <= hold.at_ms]
    if hold.api not in {keys.PRODUCE, keys.END_TXN} or not before or hold.delivered_ms is None:
        return []
    first, producer = before[-1].sent.transaction, {"producer": hold.client}
    assert first is not None
    held = ("hold", {"request": api_name(hold.api), "client": hold.client})
    options = {name: workload[name] for name in ("library", "transaction_version") if name in workload}
    steps: list[tuple[str, dict[str, Any]]] = [
        ("start_producer", producer | {"transactional_id": hold.client, **options, "timeout_ms": 15 * REQUEST_MS})
    ]
    topics: dict[str, None] = {}
    for transaction in session.model.transactions.begun[first.number : (hold.arrived_in or 0) + 1]:
        if not (own := [call for call in sends if call.sent.transaction is transaction]):
            continue
        last_before = [own[0], *(call for call in own if call.at_ms <= hold.delivered_ms)][-1]
        for call in own:
            topic, partition = call.sent.place
            topics[topic] = None
            steps += [held] * (hold.api == keys.PRODUCE and call is before[-1])
            steps.append(("send", producer | {"topic": topic, "partition": partition} | _WITH_RETRIES))
            if transaction.number == hold.arrived_in and call is last_before:
                steps += [("release", {}), ("wait", {"ms": REQUEST_MS // 4})]
                steps += [("read", {"topic": name, "timeout_ms": REQUEST_MS // 2}) for name in topics]
        steps += [held] * (hold.api == keys.END_TXN and transaction is first)
        steps.append(
            ("commit_transaction" if transaction.asked_to_commit else "abort_transaction", producer | _WITH_RETRIES)
        )
    created = [("create_topic", {"topic": topic, "partitions": session.partitions[topic]}) for topic in topics]
    return [{"call": call, "arguments": arguments} for call, arguments in (*created, *steps)]
