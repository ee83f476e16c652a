"""The fields of configs, quotas, and descriptions of the cluster."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from tautolog.core.configs.definitions import Resource
from tautolog.testing.conformance.compare.drawing.config_values import OF_RECORDS, TOPIC_CONFIGS, ConfigValues
from tautolog.testing.conformance.compare.drawing.draw import Draw
from tautolog.testing.conformance.compare.drawing.meanings import topics
from tautolog.testing.conformance.compare.requests import Values

QUOTAS: Final = ("producer_byte_rate", "consumer_byte_rate", "request_percentage")
_SET, _DELETE, _APPEND, _SUBTRACT = range(4)
_UNKNOWN: Final = "no.such.config"


def _configs(draw: Draw) -> list[Values]:
    count = draw(0, 0, 1, 1, 2) if draw.api == "create_topics" else draw(1, 1, 2, 3, 0)
    drawn = (draw(*TOPIC_CONFIGS, *OF_RECORDS * 3, unusual=[_UNKNOWN]) for _ in range(count))
    names = list(dict.fromkeys(drawn))
    if draw.api == "incremental_alter_configs":
        names = draw(names, unusual=[names * 2])
    return [{"name": name} for name in names]


def _config_value(draw: Draw) -> str | None:
    values = TOPIC_CONFIGS.get(draw.entry["name"], ConfigValues(("1",)))
    valid = draw(*values.valid, unusual=[*values.invalid, None], weight=3)
    return None if draw.entry.get("config_operation") == _DELETE and not draw.rarely() else valid


def _operation(draw: Draw) -> int:
    if draw.entry["name"] == "cleanup.policy":
        return int(draw(_SET, _DELETE, _APPEND, _APPEND, _SUBTRACT, _SUBTRACT))
    return int(draw(_SET, _SET, _DELETE, unusual=[_APPEND, _SUBTRACT]))


def _resources(draw: Draw) -> list[Values]:
    if draw.api == "describe_configs" and draw.rarely(8):  # a broker is only read
        keys = ["num.partitions", "message.max.bytes"]
        return [{"resource_type": Resource.BROKER.value, "resource_name": "broker#0", "configuration_keys": keys}]
    names = draw.several(lambda: topics.topic(draw))
    if draw.api == "incremental_alter_configs":
        names = draw(names, unusual=[names * 2])
    return [{"TOPIC": name} for name in names]


def _configuration_keys(draw: Draw) -> Any:
    unusual = [[], [_UNKNOWN], [_UNKNOWN, "retention.ms"]]
    return draw(None, None, list(OF_RECORDS), [draw(*TOPIC_CONFIGS)], unusual=unusual)


def _client_id(draw: Draw) -> str:
    """No client has such an id, so a quota slows nothing down."""
    return str(draw("~quota-1", "~quota-1", "~quota-2"))


MEANINGS: Final[dict[str, Callable[[Draw], Any]]] = {
    "configs": _configs,
    "configs.value": _config_value,
    "config_operation": _operation,
    "resources": _resources,
    "resource_type": lambda _: Resource.TOPIC.value,
    "resource_name": lambda draw: draw.entry["TOPIC"],
    "configuration_keys": _configuration_keys,
    "resource_types": lambda draw: draw([Resource.TOPIC.value], unusual=[[99]]),
    "include_synonyms include_documentation include_fenced_brokers include_authorized_operations "
    "include_cluster_authorized_operations include_topic_authorized_operations strict": lambda draw: draw.rarely(3),
    "endpoint_type": lambda draw: draw(1, unusual=[2, 9]),
    "client_software_name client_software_version": lambda draw: draw("tautolog", "1.0-a", unusual=["b@d", ""]),
    "entries entity components": lambda _: [{}],
    "entity_type": lambda draw: draw("client-id", unusual=["odd"]),
    "entity_name match": _client_id,
    "match_type": lambda draw: draw(0, unusual=[9]),
    "ops": lambda draw: [{} for _ in range(draw(1, 1, 2))],
    "ops.key": lambda draw: draw(*QUOTAS, unusual=["odd"]),
    "ops.value": lambda draw: draw(1024.0, 50.0, unusual=[0.0, -1.0, 1.5]),
    "remove": lambda draw: draw.rarely(3),
}
