"""Finds and cordons brokers that must get no new replicas (KIP-1066). A broker before Kafka 4.3 cannot be cordoned."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from tautolog.client.admin import configs
from tautolog.client.link import Link
from tautolog.client.protocol import Api
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages.describe_log_dirs import DescribeLogDirsRequest

DESCRIBE_CORDONS: Final = Api(api_keys.DESCRIBE_LOG_DIRS, 5, 5)
CONFIG: Final = "cordoned.log.dirs"


def states(link: Link, running: Iterable[int]) -> dict[int, bool]:
    """Return whether all directories of a broker are cordoned, for each broker that supports this."""
    answers = {node_id: link.maybe(node_id, DESCRIBE_CORDONS, DescribeLogDirsRequest([])) for node_id in running}
    return {
        node_id: all(folder.is_cordoned for folder in answer.results)
        for node_id, answer in answers.items()
        if answer and answer.results
    }


def cordon(link: Link, node_id: int) -> None:
    """Cordon all directories of a running broker."""
    configs.change_broker(link, node_id, {CONFIG: "*"})


def undo(node_id: int) -> str:
    """The command that ends the cordon."""
    return f"tautolog cluster config --broker {node_id} --delete {CONFIG}"
