"""Reads the metadata quorum (KIP-836). `tautolog.core.quorum.standing` decides which voters count."""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

from tautolog.client.errors import Failed
from tautolog.client.link import Link, Unanswered
from tautolog.client.protocol import Api
from tautolog.core.metadata.names import METADATA_TOPIC
from tautolog.core.quorum.standing import QuorumStanding, of_answer
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages import describe_quorum as messages

DESCRIBE_QUORUM: Final = Api(api_keys.DESCRIBE_QUORUM, 1, 2)
"""Version 1 is the first with the times of fetches, and version 2 has the directories and the addresses."""


class Forbidden(Failed):
    """The user may not describe the cluster."""


def read(link: Link, running: Collection[int]) -> QuorumStanding:
    """Ask the active controller. `running` are the brokers that serve clients. Raises `Failed`, or `Unsupported` without KRaft."""
    return of_answer(_described(link), running)


def controller_time_ms(link: Link) -> int:
    """The time of day of the active controller, which names it as the time of its own last fetch."""
    data = _described(link).topics[0].partitions[0]
    for voter in (*data.current_voters, *data.observers):
        if voter.replica_id == data.leader_id and voter.last_fetch_timestamp >= 0:
            return voter.last_fetch_timestamp
    raise Unanswered(f"the controller of {link.cluster} does not tell its time; see tautolog cluster health")


def _described(link: Link) -> messages.DescribeQuorumResponse:
    topic = messages.DescribeQuorumRequestTopicData(METADATA_TOPIC, [messages.DescribeQuorumRequestPartitionData(0)])
    request = messages.DescribeQuorumRequest([topic])
    answer: messages.DescribeQuorumResponse = link.ask(link.to_controller(), DESCRIBE_QUORUM, request)
    if answer.error_code == ErrorCode.CLUSTER_AUTHORIZATION_FAILED:
        raise Forbidden(link.cluster.refusal("the description of the quorum", answer.error_code, None))
    if answer.error_code or answer.topics[0].partitions[0].error_code:
        raise Unanswered(f"{link.cluster} has no active controller; see tautolog cluster health")
    return answer
