"""What a Kafka offers, by the ApiVersions responses of its brokers. During an upgrade they differ, and the oldest one decides."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from functools import cached_property
from typing import Final

from tautolog.client.protocol import Api
from tautolog.protocol.messages import api_keys as keys
from tautolog.protocol.messages.api_versions import ApiVersionsResponse
from tautolog.sim.clients.link import SPOKEN

ESSENTIAL: Final = {keys.METADATA: 4, keys.PRODUCE: 3, keys.FETCH: 4, keys.LIST_OFFSETS: 1}
"""The lowest versions without which nothing can be tested. Kafka has had them since 0.11."""
_OFFSETS: Final = {keys.FIND_COORDINATOR: 0, keys.OFFSET_COMMIT: 2, keys.OFFSET_FETCH: 1}
_GROUPS: Final = _OFFSETS | dict.fromkeys([keys.JOIN_GROUP, keys.SYNC_GROUP, keys.HEARTBEAT, keys.LEAVE_GROUP], 0)
_TRANSACTIONS: Final = {
    keys.FIND_COORDINATOR: 1,
    keys.INIT_PRODUCER_ID: 0,
    keys.ADD_PARTITIONS_TO_TXN: 0,
    keys.END_TXN: 0,
}
NEEDS: Final[Mapping[str, Mapping[int, int]]] = {
    "idempotence": {keys.INIT_PRODUCER_ID: 0},
    "transactions": _TRANSACTIONS,
    # Before KIP-447, a member that had lost its partitions could still commit their offsets in a transaction.
    "offsets in transactions": _GROUPS
    | _TRANSACTIONS
    | {keys.ADD_OFFSETS_TO_TXN: 0, keys.TXN_OFFSET_COMMIT: 3, keys.OFFSET_FETCH: 7},
    "groups": _GROUPS,
    "consumer protocol": _OFFSETS | {keys.CONSUMER_GROUP_HEARTBEAT: 1, keys.OFFSET_COMMIT: 9, keys.METADATA: 10},
    "topic ids": {keys.METADATA: 10, keys.DELETE_TOPICS: 6},
    "create topics": {keys.CREATE_TOPICS: 2},
    "alter configs": {keys.INCREMENTAL_ALTER_CONFIGS: 0},
    "delete topics": {keys.DELETE_TOPICS: 1},
    "delete groups": {keys.FIND_COORDINATOR: 0, keys.DELETE_GROUPS: 0},
}
"""The APIs of each optional feature, with their lowest versions."""
DEPENDENTS: Final = {
    "transactions": ("offsets in transactions",),
    "groups": ("offsets in transactions", "consumer protocol"),
}
"""The features that need the same permission as another one."""
FOR_CLEANING: Final = ("delete topics", "delete groups")
TRANSACTIONS_2: Final = {keys.PRODUCE: 12, keys.END_TXN: 5, keys.TXN_OFFSET_COMMIT: 5}


def with_dependents(features: Iterable[str]) -> list[str]:
    """These features, and those that need one of them."""
    return list(dict.fromkeys(name for feature in features for name in (feature, *DEPENDENTS.get(feature, ()))))


def api_name(key: int) -> str:
    """Kafka's name of an API, such as ListOffsets."""
    return Api(key, 0, 0).name


API_KEYS: Final = {api_name(key): key for key in SPOKEN}


def feature_of(key: int) -> str:
    """The smallest feature that needs an API, or else the name of the API."""
    features = [feature for feature, apis in NEEDS.items() if key in apis and key != keys.FIND_COORDINATOR]
    return min(features, key=lambda feature: len(NEEDS[feature]), default=api_name(key))


class Features:
    """What all brokers offer in the `spoken` versions. `lacks` has the reason for each missing feature of `NEEDS`."""

    def __init__(self, responses: Sequence[ApiVersionsResponse], spoken: Mapping[int, tuple[int, int]]) -> None:
        self._spoken = spoken
        self._responses = responses
        self._versions = [
            {api.api_key: (api.min_version, api.max_version) for api in response.api_keys} for response in responses
        ]
        self.lacks = {feature: missing for feature, apis in NEEDS.items() if (missing := self.missing(apis))}
        if self.is_switched_off("group.version"):
            self.lacks.setdefault("consumer protocol", "group.version=1")
        has_version_2 = self._level("transaction.version") >= 2 and not self.missing(TRANSACTIONS_2)
        self.transaction_version = 2 if has_version_2 else 1

    def missing(self, apis: Mapping[int, int]) -> str:
        """The names of the APIs that some broker lacks, from the given versions on."""
        return ", ".join(
            f"{api_name(key)} v{lowest}" if lowest else api_name(key)
            for key, lowest in apis.items()
            if not all(
                key in offered and max(lowest, offered[key][0]) <= min(self._spoken[key][1], offered[key][1])
                for offered in self._versions
            )
        )

    @cached_property
    def versions(self) -> dict[int, tuple[int, int]]:
        """The lowest and the highest version of each API that the clients and all brokers have."""
        ranges = {
            key: [spoken, *(offered.get(key, (0, -1)) for offered in self._versions)]
            for key, spoken in self._spoken.items()
        }
        return {key: (max(low for low, _ in each), min(high for _, high in each)) for key, each in ranges.items()}

    @property
    def advertised(self) -> dict[int, tuple[int, int]]:
        """The versions of each API that all brokers advertise, whether the clients know them or not."""
        common = [key for key in self._versions[0] if all(key in offered for offered in self._versions)]
        ranges = {key: [offered[key] for offered in self._versions] for key in common}
        return {key: (max(low for low, _ in each), min(high for _, high in each)) for key, each in ranges.items()}

    def is_switched_off(self, name: str) -> bool:
        """Whether the brokers know this feature flag, and it has the level 0."""
        supported = {feature.name for response in self._responses for feature in response.supported_features}
        return name in supported and not self._level(name)

    def _level(self, name: str) -> int:
        return min(
            next((feature.max_version_level for feature in response.finalized_features if feature.name == name), 0)
            for response in self._responses
        )
