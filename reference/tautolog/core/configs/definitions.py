"""The definition of a config: its type, its default, its valid values, and the message for an invalid value.

The functions are pure and work on texts. As in Kafka, values are stored as the text that the user wrote, and
converted when they are used.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from enum import Enum, IntEnum
from functools import cache, lru_cache
from ipaddress import ip_address
from typing import Final

from tautolog.core.config_declaration import declared
from tautolog.core.configs import tables
from tautolog.core.configs.other_topic_configs import OtherTopicConfigs
from tautolog.core.log.config import LogConfig


class Source(IntEnum):
    """The sources of config values, with the numbers of DescribeConfigs."""

    DYNAMIC_TOPIC = 1
    DYNAMIC_BROKER = 2
    DYNAMIC_DEFAULT_BROKER = 3
    STATIC_BROKER = 4
    DEFAULT = 5
    DYNAMIC_BROKER_LOGGER = 6
    DYNAMIC_CLIENT_METRICS = 7
    DYNAMIC_GROUP = 8


class Resource(IntEnum):
    """The types of resources that can have configs, with Kafka's numbers."""

    TOPIC = 2
    BROKER = 4
    BROKER_LOGGER = 8
    CLIENT_METRICS = 16
    GROUP = 32


class Effect(Enum):
    """What a config does in Tautolog."""

    WORKS = "works"
    UNUSED = "unused"
    """The config tunes something that Tautolog does not have. The broker's log names the config."""
    REFUSED = "refused"
    """The config asks for a guarantee that Tautolog does not give, so only values that ask for nothing are accepted."""


TYPE_CODES = {
    "boolean": 1,
    "string": 2,
    "int": 3,
    "short": 4,
    "long": 5,
    "double": 6,
    "list": 7,
    "class": 8,
    "password": 9,
}
"""The types of configs, with the numbers of DescribeConfigs."""

_BITS = {"short": 15, "int": 31, "long": 63}
_NUMBERS = frozenset([*_BITS, "double", "boolean"])
_LONGEST_NUMBER = 40
_INTEGER = re.compile(r"[+-]?\d{1,40}")
_DOUBLE = r"[+-]?(?:NaN|Infinity|(?:\d+(?:\.\d*)?|\.\d+)(?:[eE][+-]?\d+)?)[fFdD]?"
_REPLICA = r"\d+:\d+"
_DURATION = r"(?i)P(?=.)(?:-?\d{1,19}D)?(?:T(?=.)(?:-?\d{1,19}H)?(?:-?\d{1,19}M)?(?:-?\d{1,19}(?:\.\d{1,9})?S)?)?"
_JAVA_SPACE = "".join(map(chr, range(33)))

AUTHORIZER = "authorizer.class.name"
STANDARD_AUTHORIZER = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"

Value = bool | int | float | str | list[str]
"""A converted value."""


class BadValue(ValueError):  # noqa: N818  # describes the value
    """An invalid value. The text is a message for the user."""

    def __init__(self, definition: Definition, shown: object, problem: str) -> None:
        super().__init__(f"Invalid value {shown} for configuration {definition.name}: {problem}")
        self.problem = problem


class Definition:
    """One config and its valid values."""

    __slots__ = ("check", "default", "effect", "internal", "mode", "name", "own", "rule", "synonyms", "type")

    def __init__(
        self,
        name: str,
        effect: str,
        kind: str,
        default: str | None,
        check: str,
        *,
        mode: str = "cluster",
        synonyms: Sequence[str] = (),
        internal: bool = False,
        own: bool = False,
    ) -> None:
        effect, _, self.rule = effect.partition(" ")
        self.effect = Effect(effect)
        self.name = name
        self.type = kind
        self.default = default
        self.check = check
        self.mode = mode
        self.synonyms = list(synonyms)
        self.internal = internal
        self.own = own

    @property
    def sensitive(self) -> bool:
        """Whether the value of the config is never shown."""
        return self.type == "password"

    @property
    def type_code(self) -> int:
        """The number of the type in DescribeConfigs."""
        return TYPE_CODES[self.type]

    def read(self, text: str) -> Value:
        """Convert `text` to a typed value. Raises `BadValue`."""
        if self.type in _NUMBERS and len(text) <= _LONGEST_NUMBER:
            return _read_number(self, text)
        return _read(self, text)

    def shown(self, text: str | None) -> str | None:
        """Return a value as DescribeConfigs shows it. A secret has no value there."""
        if text is None or self.sensitive:
            return None
        try:
            value = _parse(self, text)
        except BadValue:
            return text
        if isinstance(value, bool):
            return "true" if value else "false"
        if isinstance(value, list):
            return ",".join(value)
        if isinstance(value, float) and not 1e-3 <= abs(value) < 1e7:
            return trim(text)  # Java and Python write these differently
        return str(value)


def base_name(name: str) -> str:
    """Return the name of a broker config without the prefixes that limit it to one listener and one SASL mechanism.

    >>> base_name("listener.name.outside.scram-sha-256.sasl.jaas.config")
    'sasl.jaas.config'
    """
    if not name.startswith("listener.name."):
        return name
    return re.sub(r"^listener\.name\.[^.]*\.?(?:(?:plain|scram-sha-256|scram-sha-512|oauthbearer)\.)?", "", name)


def check_for_broker(definition: Definition, text: str) -> None:
    """Check the value of a broker config. Topics and groups must be able to inherit it. Raises `BadValue`."""
    definition.read(text)
    for other in heirs().get(definition.name, ()):
        try:
            other.read(text)
        except BadValue as error:
            raise BadValue(definition, text, error.problem) from None


@cache
def heirs() -> Mapping[str, list[Definition]]:
    """The topic and group configs that inherit the value of each broker config as it is, without another unit."""
    found: dict[str, list[Definition]] = {}
    for heir in (*topic().values(), *group().values()):
        for name in heir.synonyms:
            if broker()[name].type == heir.type:
                found.setdefault(name, []).append(heir)
    return found


def trim(text: str) -> str:
    """Remove the white space of Java, which includes control characters."""
    return text.strip(_JAVA_SPACE)


def _read(definition: Definition, text: str) -> Value:
    value = _parse(definition, text)
    _validate(definition, value)
    return value


_read_number: Final = lru_cache(maxsize=1024)(_read)
"""Each log and each group reads the same few numbers. Other values are not kept, because they can be secret, large or mutable."""


def _parse(definition: Definition, text: str) -> Value:
    kind = definition.type
    if kind == "password":
        return text
    trimmed = trim(text)
    if kind in _BITS:
        if _INTEGER.fullmatch(trimmed):
            number = int(trimmed)
            if -1 << _BITS[kind] <= number < 1 << _BITS[kind]:
                return number
        raise BadValue(definition, text, f"Not a number of type {kind.upper()}")
    if kind == "boolean":
        if trimmed.lower() in {"true", "false"}:
            return trimmed.lower() == "true"
        raise BadValue(definition, text, "Expected value to be either true or false")
    if kind == "double":
        if re.fullmatch(_DOUBLE, trimmed):
            return float(trimmed.rstrip("fFdD") if trimmed[-1] in "fFdD" else trimmed)
        raise BadValue(definition, text, "Not a number of type DOUBLE")
    if kind == "list":
        items = [trim(item) for item in trimmed.split(",")] if trimmed else []
        return list(dict.fromkeys(items))
    if kind == "class" and trimmed != definition.default and not definition.check.startswith("in "):
        raise BadValue(definition, text, f"Class {trimmed} could not be found.")
    return trimmed


def _validate(definition: Definition, value: Value) -> None:
    rule, _, arguments = definition.check.partition(" ")
    if ".." in rule and isinstance(value, int | float):
        _in_range(definition, rule, value)
    elif rule in {"in", "any-case"}:
        allowed = arguments.split(",")
        folded = str(value).upper() if rule == "any-case" else value
        if folded not in allowed:
            raise BadValue(definition, value, f"String must be one of: {', '.join(allowed)}")
    elif isinstance(value, list) and rule != "replicas":
        _each(definition, value, arguments.split(",") if arguments else [], some=rule == "some")
    elif rule:
        _RULES[rule](definition, value)


def _in_range(definition: Definition, rule: str, value: float) -> None:
    low, _, high = rule.partition("..")
    if low and value < int(low):
        raise BadValue(definition, value, f"Value must be at least {low}")
    if high and value > float(high):
        raise BadValue(definition, value, f"Value must be no more than {high}")


def _each(definition: Definition, items: list[str], allowed: list[str], *, some: bool) -> None:
    if some and not items:
        valid = f"[{', '.join(allowed)}]" if allowed else "any non-empty value"
        raise BadValue(definition, "", f"the list must not be empty. Valid values include: {valid}")
    for item in items:
        if allowed and item not in allowed:
            raise BadValue(definition, item, f"String must be one of: {', '.join(allowed)}")
        if not item:
            raise BadValue(definition, ",".join(items), "no item of the list may be empty")


def _gzip_level(definition: Definition, value: Value) -> None:
    if value != -1 and not 1 <= int(str(value)) <= 9:
        raise BadValue(definition, value, "Value must be between 1 and 9 or equal to -1")


def _authorizer(definition: Definition, value: Value) -> None:
    if value not in ("", STANDARD_AUTHORIZER):
        raise BadValue(definition, value, f"Tautolog supports only {STANDARD_AUTHORIZER}")


def _principals(definition: Definition, value: Value) -> None:
    if not all(":" in item and ",User:" not in item for item in str(value).split(";") if item.strip()):
        raise BadValue(definition, value, "Write principals with semicolons between them: User:alice;User:bob")


def counts_by_address(text: str) -> dict[str, int]:
    """Read a value such as `10.0.0.7:50,[::1]:9`. Raises `ValueError`."""
    items = [item.rpartition(":") for item in text.split(",") if item.strip()]
    return {str(ip_address(address.strip(" []"))): int(count) for address, _, count in items}


def _counts_by_address(definition: Definition, value: Value) -> None:
    try:
        counts_by_address(str(value))
    except ValueError:
        raise BadValue(definition, value, "Write IP addresses with counts: 10.0.0.7:50,10.0.0.8:0") from None


def _non_empty(definition: Definition, value: Value) -> None:
    if value == "":
        raise BadValue(definition, "", "String must be non-empty")


def _replicas(definition: Definition, value: Value) -> None:
    items = value if isinstance(value, list) else []
    if items not in (["*"], []) and not all(re.fullmatch(_REPLICA, item) for item in items):
        problem = (
            f"{definition.name} must be the literal '*' or a list of replicas in the following format: "
            "[partitionId]:[brokerId],[partitionId]:[brokerId],..."
        )
        raise BadValue(definition, f"[{', '.join(items)}]", problem)


def _offset_reset(definition: Definition, value: Value) -> None:
    text = str(value)
    kind, _, duration = text.partition(":")
    by_duration = kind == "by_duration" and re.fullmatch(_DURATION, duration)
    if text not in {"latest", "earliest"} and not by_duration:
        raise BadValue(definition, text, "Must be latest, earliest or by_duration:PnDTnHnMn.nS")


def _anything(definition: Definition, value: Value) -> None:
    """Accept any value of the right type."""


_RULES: dict[str, Callable[[Definition, Value], None]] = {
    "gzip-level": _gzip_level,
    "authorizer": _authorizer,
    "counts-by-address": _counts_by_address,
    "principals": _principals,
    "non-empty": _non_empty,
    "non-null": _anything,
    "replicas": _replicas,
    "offset-reset": _offset_reset,
}


def _from_line(line: str, *, of_broker: bool = False) -> Definition:
    name, effect, kind, default, check, *more = line.split("|")
    definition = Definition(name, effect, kind, None if default == "~" else default, check, internal="internal" in more)
    if of_broker:
        definition.mode = more[0] if more else "static"
    elif more and more[0]:
        definition.synonyms = more[0].split(",")
    return definition


def _table(text: str) -> dict[str, Definition]:
    return {definition.name: definition for definition in map(_from_line, text.splitlines())}


@cache
def broker() -> Mapping[str, Definition]:
    """All broker configs by name, in Kafka's order."""
    synonyms = {
        heir.synonyms[0]: Definition(
            heir.synonyms[0],
            heir.effect.value,
            heir.type,
            heir.default,
            heir.check,
            internal=heir.internal,
            own=heir.own,
        )
        for heir in topic().values()
        if len(heir.synonyms) == 1
    }
    listed = [synonyms.get(line) or _from_line(line, of_broker=True) for line in tables.BROKER.splitlines()]
    return {definition.name: definition for definition in listed} | synonyms


@cache
def broker_defaults() -> Mapping[str, str]:
    """Kafka's defaults of the broker configs. Configs without a default are absent."""
    return {name: definition.default for name, definition in broker().items() if definition.default is not None}


@cache
def topic() -> Mapping[str, Definition]:
    """All topic configs by name, in Kafka's order."""
    order: list[str] = []
    found = {}
    for name, kind, default, spec in (*declared(LogConfig()), *declared(OtherTopicConfigs())):
        order.insert(order.index(spec.after) + 1 if spec.after else len(order), name)
        found[name] = Definition(
            name, spec.effect, kind, default, spec.check, synonyms=spec.synonyms, internal=spec.internal, own=spec.own
        )
    return {name: found[name] for name in order}


@cache
def group() -> Mapping[str, Definition]:
    """All group configs by name, in Kafka's order."""
    return _table(tables.GROUP)


@cache
def client_metrics() -> Mapping[str, Definition]:
    """The three configs of a client metrics subscription."""
    return _table(tables.CLIENT_METRICS)


def of(kind: int) -> Mapping[str, Definition]:
    """All configs of a type of resource."""
    if kind == Resource.TOPIC:
        return topic()
    if kind == Resource.BROKER:
        return broker()
    return group() if kind == Resource.GROUP else client_metrics()


_REMOVAL_WORDS: Final = frozenset(
    {"retention", "expiration", "cleanup", "cleaner", "compaction", "remote", "removals", "discard", "unclean"}
    | {"timestamp", "clock"}  # these decide how old a record seems to be
)


def decides_removals(name: str) -> bool:
    """Whether an outdated value of this config could remove data that the current value keeps."""
    return not _REMOVAL_WORDS.isdisjoint(name.split("."))
