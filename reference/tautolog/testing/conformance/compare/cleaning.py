"""Removes what an example has left on the target. It names only what the example's own requests have named."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from tautolog.core.configs.definitions import Resource
from tautolog.protocol.errors import ErrorCode
from tautolog.testing.conformance.compare.drawing.meanings.admin import QUOTAS
from tautolog.testing.conformance.compare.requests import FAILURE, Request, Values, find
from tautolog.testing.conformance.compare.sides.client import Client
from tautolog.testing.conformance.compare.sides.offer import Offer

_SECONDS: Final = 5
_HIGHEST_REUSED_EPOCH: Final = 30_000
"""At 32,767, a transactional id gets a new producer id, which the reference would not."""
_GONE: Final = frozenset(
    [
        ErrorCode.NONE,
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
        ErrorCode.INVALID_TOPIC_EXCEPTION,
        ErrorCode.GROUP_ID_NOT_FOUND,
    ]
)
_DESCRIPTIONS: Final = {
    "join_group": "describe_groups",
    "consumer_group_heartbeat": "consumer_group_describe",
    "share_group_heartbeat": "share_group_describe",
}
_CREATE_GROUPS: Final = frozenset([*_DESCRIPTIONS, "offset_commit", "txn_offset_commit", "alter_share_group_offsets"])
_DELETE_CONFIG: Final = 1


class Cleaning:
    """For the requests that a client has sent."""

    def __init__(self, client: Client, offer: Offer, requests: Sequence[Request]) -> None:
        self._client = client
        self._offer = offer
        self._requests = requests

    def end_transactions(self) -> bool:
        """Abort the open transactions. Return whether the next example can use their ids."""
        is_reusable = True
        for name in self._named({"init_producer_id"}, "transactional_id"):
            response = self._ask("init_producer_id", {"transactional_id": name, "transaction_timeout_ms": 60_000})
            is_reusable &= response.get("error_code") == 0 and response["producer_epoch"] < _HIGHEST_REUSED_EPOCH
        return is_reusable

    def delete(self) -> list[str]:
        """Delete the groups, the topics and the quotas. Return the real names of the groups and topics that stay."""
        for join, describe in _DESCRIPTIONS.items():
            for group in self._named({join}, "group_id"):
                self._remove_members(group, join, describe)
        groups = self._named(_CREATE_GROUPS, "group_id")
        left = self._delete("delete_groups", groups, is_together=self._offer.brokers == 1)
        left += self._delete("delete_topics", self._named({"create_topics", "metadata"}, "name"), is_together=True)
        self._delete_configs()
        return [self._client.symbols.resolve(name) for name in left]

    def _named(self, apis: set[str] | frozenset[str], field: str) -> list[str]:
        changes = [request.values for request in self._requests if request.api in apis and request.is_change]
        return sorted({name for name in find(changes, field) if name})

    def _ask(self, api: str, values: Values) -> Values:
        if api not in self._offer.versions:
            return {FAILURE: "lacks the API"}
        return self._client.ask(self._offer.request(api, values), _SECONDS)

    def _remove_members(self, group: str, join: str, describe: str) -> None:
        described = self._ask(describe, {"groups": [group], "group_ids": [group]})
        member_ids = list(find(described, "member_id"))
        if join != "join_group":
            for member_id in member_ids:
                self._ask(join, {"group_id": group, "member_id": member_id, "member_epoch": -1})
            return
        # A rebalance also waits for a member that has only got its id, and no description lists that one.
        member_ids += self._client.symbols.members("classic")
        is_batched = self._offer.versions.get("leave_group", [0])[-1] >= 3
        for some in [member_ids] if is_batched and member_ids else [[member_id] for member_id in member_ids]:
            members = [{"member_id": member_id} for member_id in some]
            self._ask("leave_group", {"group_id": group, "member_id": some[0], "members": members})

    def _delete(self, api: str, names: list[str], *, is_together: bool) -> list[str]:
        left = []
        for some in [names] if is_together and names else [[name] for name in names]:
            topics = [{"name": name} for name in some]
            response = self._ask(
                api, {"groups_names": some, "topic_names": some, "topics": topics, "timeout_ms": 20_000}
            )
            results = response.get("results") or response.get("responses") or ()
            gone = [result.get("name") or result.get("group_id") for result in results if result["error_code"] in _GONE]
            left += [name for name in some if self._client.symbols.resolve(name) not in gone]
        return left

    def _delete_configs(self) -> None:
        """The configs of a group outlive it."""
        configs: dict[str, list[Values]] = {}
        for request in self._requests:
            for resource in request.values["resources"] if request.api == "incremental_alter_configs" else ():
                if resource["resource_type"] == Resource.GROUP:
                    deletions = [config | {"config_operation": _DELETE_CONFIG} for config in resource["configs"]]
                    configs.setdefault(resource["resource_name"], []).extend(deletions)
        for group, deletions in configs.items():
            resource = {"resource_type": Resource.GROUP.value, "resource_name": group, "configs": deletions}
            self._ask("incremental_alter_configs", {"resources": [resource]})
        for name in self._named({"alter_client_quotas"}, "entity_name"):
            entity = [{"entity_type": "client-id", "entity_name": name}]
            removals = [{"key": key, "remove": True} for key in QUOTAS]
            self._ask("alter_client_quotas", {"entries": [{"entity": entity, "ops": removals}]})
