"""Finds the current value of a topic config, and all places that give a config a value.

The default of a topic config is a broker config (its synonym). This broker config can have less exact synonyms:
`log.retention.ms`, then `log.retention.minutes`, then `log.retention.hours`.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import cache
from typing import Any, NamedTuple

from tautolog.core.configs import definitions, min_insync
from tautolog.core.configs.broker import BrokerConfig
from tautolog.core.configs.definitions import Definition, Source, base_name
from tautolog.core.log.config import LogConfig

_UNIT_MS = {"minutes": 60_000, "hours": 3_600_000}
INTERNAL_SEGMENT_BYTES = "internal.segment.bytes"
TIERED_SEGMENT_BYTES = 16 << 20, 128 << 20


class Synonym(NamedTuple):
    """One place that gives a config a value, with the name of the config there. The value of a secret is None."""

    name: str
    value: str | None
    source: Source


@cache
def _families() -> dict[str, list[str]]:
    """The groups of broker configs for the same value in different units, by each of their names."""
    families = [definition.synonyms for definition in definitions.topic().values() if len(definition.synonyms) > 1]
    return {name: family for family in families for name in family if not name.endswith("scheduler.interval.ms")}


def broker_synonyms(config: BrokerConfig, name: str) -> list[Synonym]:
    """Return all places that give this broker config a value, the current one first.

    As in Kafka, less exact names follow in the same place, and the list is empty if the config itself has no value.
    """
    base = base_name(name)
    names = [name, base] if base != name else _families().get(name, [name])
    found: list[Synonym] = []
    for source, layer in config.all_layers():
        for other in names:
            definition = definitions.broker().get(base_name(other))
            if other in layer:
                value = layer[other] if definition is not None and not definition.sensitive else None
                found.append(Synonym(other, value, source))
    first = next((i for i, synonym in enumerate(found) if synonym.name == name), len(found))
    return found[first:]


def inherited(config: BrokerConfig, definition: Definition) -> tuple[str | None, Source]:
    """Return the value that a topic has by default, in the unit of the topic config, and its source."""
    for name in definition.synonyms:
        for source, layer in config.all_layers():
            if name in layer:
                return _in_ms(name, layer[name]), source
    return definition.default, Source.DEFAULT


def _in_ms(name: str, text: str) -> str:
    unit = _UNIT_MS.get(name.rpartition(".")[2])
    return text if unit is None else str(max(int(definitions.trim(text)) * unit, -1))


def topic_values(config: BrokerConfig, overrides: Mapping[str, str]) -> dict[str, str]:
    """The values of a topic's configs as texts, by name. Configs without a value are absent."""
    values: dict[str, str] = {}
    for name, definition in definitions.topic().items():
        text = overrides.get(name)
        if text is None:
            text, _ = inherited(config, definition)
        if text is not None:
            values[name] = text
    return values


def topic_synonyms(config: BrokerConfig, overrides: Mapping[str, str], definition: Definition) -> list[Synonym]:
    """Return all places that give this topic config a value, the current one first."""
    behind = broker_synonyms(config, definition.synonyms[0]) if definition.synonyms else []
    if definition.name in overrides:
        shown = definition.shown(overrides[definition.name])
        return [Synonym(definition.name, shown, Source.DYNAMIC_TOPIC), *behind]
    return behind


def log_config(config: BrokerConfig, overrides: Mapping[str, str]) -> LogConfig:
    """Convert a topic's configs to the configuration of its logs."""
    known = definitions.topic()
    values = topic_values(config, overrides)
    fields: dict[str, Any] = {}
    for field in LogConfig._fields:
        definition = known.get(field.replace("_", "."))
        if definition is not None:
            value = definition.read(values[definition.name])
            fields[field] = tuple(value) if isinstance(value, list) else value
    if INTERNAL_SEGMENT_BYTES in values:
        fields["segment_bytes"] = known[INTERNAL_SEGMENT_BYTES].read(values[INTERNAL_SEGMENT_BYTES])
    fields["min_insync_is_auto"] = min_insync.is_auto(min_insync.stored(config), overrides)
    return LogConfig(**fields, producer_id_expiration_ms=config.get_int("producer.id.expiration.ms"))


def tiered_log_config(config: BrokerConfig, overrides: Mapping[str, str]) -> LogConfig:
    """`log_config` for a topic with tiered storage.

    Only a complete segment can leave the disk. So unless somebody has chosen their size, segments are smaller than Kafka's 1 GiB.
    """
    found = log_config(config, overrides)
    # A default of the brokers may have changed since the topic was checked.
    found = found._replace(cleanup_policy=tuple(policy for policy in found.cleanup_policy if policy != "compact"))
    source = inherited(config, definitions.topic()["segment.bytes"])[1]
    if source is not Source.DEFAULT or "segment.bytes" in overrides or INTERNAL_SEGMENT_BYTES in overrides:
        return found
    least, most = TIERED_SEGMENT_BYTES
    local_bytes = found.local.retention_bytes
    chosen = most if local_bytes < 0 else min(max(local_bytes // 4, least), most)
    # A log refuses a batch that is larger than a segment.
    return found._replace(segment_bytes=max(chosen, min(found.max_message_bytes, found.segment_bytes)))


def group_value(config: BrokerConfig, overrides: Mapping[str, str], name: str) -> definitions.Value | None:
    """Return the value of a group config. `overrides` are the configs that were set on the group."""
    definition = definitions.group()[name]
    text = overrides.get(name)
    if text is None:
        text, _ = inherited(config, definition)
    return None if text is None else definition.read(text)
