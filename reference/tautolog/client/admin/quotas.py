"""Reads and changes client quotas. An entity has a name, or `DEFAULT`, for some of the kinds user, client-id and ip."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from tautolog.client.cluster import Cluster
from tautolog.client.errors import InvalidInput
from tautolog.client.link import ask_any
from tautolog.client.protocol import Api
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages import alter_client_quotas as alter
from tautolog.protocol.messages import api_keys
from tautolog.protocol.messages.describe_client_quotas import DescribeClientQuotasRequest

DESCRIBE_QUOTAS: Final = Api(api_keys.DESCRIBE_CLIENT_QUOTAS, 0, 1)
ALTER_QUOTAS: Final = Api(api_keys.ALTER_CLIENT_QUOTAS, 0, 1)
DEFAULT: Final = "*"


def change(cluster: Cluster, entity: Mapping[str, str], changes: list[tuple[str, float, bool]]) -> None:
    """Set or remove quotas. A change is a name, a value, and whether the quota is removed."""
    parts = [
        alter.AlterClientQuotasRequestEntityData(kind, None if name == DEFAULT else name)
        for kind, name in entity.items()
    ]
    wanted = alter.AlterClientQuotasRequestEntryData(parts, [alter.OpData(*change) for change in changes])
    answer = ask_any(cluster, ALTER_QUOTAS, alter.AlterClientQuotasRequest([wanted]))
    for entry in answer.entries:
        if entry.error_code == ErrorCode.INVALID_REQUEST:  # only the cluster knows its names and ranges
            raise InvalidInput(cluster.refusal("the quotas", entry.error_code, entry.error_message))
    cluster.check("the quotas", *answer.entries)


def describe(cluster: Cluster) -> list[tuple[dict[str, str], str, float]]:
    """Return the entity, the name and the value of each quota."""
    answer = ask_any(cluster, DESCRIBE_QUOTAS, DescribeClientQuotasRequest())
    cluster.check("the list of quotas", answer)
    return [
        ({part.entity_type: part.entity_name or DEFAULT for part in entry.entity}, one.key, one.value)
        for entry in answer.entries
        for one in entry.values
    ]
