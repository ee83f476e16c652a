"""The old versions that a broker must advertise, because clients look for them although they send newer ones.

Before 2.11, librdkafka switches a feature on only if the range of an API has the version that introduced it. Apache
Kafka 4 keeps these versions for that reason (KAFKA-18659, KAFKA-19444).
"""

from __future__ import annotations

from typing import Final

from tautolog.protocol.messages import api_keys
from tautolog.testing.conformance.compare.requests import Values

FIELD: Final = "min_version"
_NEEDED: Final = {
    "Produce": (api_keys.PRODUCE, 0, "sends its batches without compression"),
    "Fetch": (api_keys.FETCH, 4, "does not use the record format of Kafka 0.11"),
    "FindCoordinator": (api_keys.FIND_COORDINATOR, 0, "finds no coordinator of a group"),
    "JoinGroup": (api_keys.JOIN_GROUP, 0, "cannot authenticate with Kerberos"),
}


def oldest_versions(raw: Values) -> Values:
    """The part of a normal ApiVersions response that has them. An older version, or none at all, is no difference."""
    advertised = {entry["api_key"]: entry["min_version"] for entry in raw["api_keys"]}
    return {FIELD: {api: max(needed, advertised.get(key, 0)) for api, (key, needed, _) in _NEEDED.items()}}


def consequence(path: str) -> str:
    """What happens if the field with this path is too high. It is empty for another field."""
    field, _, api = path.partition(".")
    return f"an older librdkafka then {_NEEDED[api][2]}" if field == FIELD else ""
