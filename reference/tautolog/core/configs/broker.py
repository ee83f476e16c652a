"""The configs of the broker and their current values.

A config can have a value in four places. The first one in this order is used: set on this broker at run time, set
on all brokers at run time, set at the start, Kafka's default. Values are texts. Converted values are cached until a
change, so reading a config is one dictionary lookup.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from difflib import get_close_matches
from typing import Any, Final

from tautolog.core.configs import definitions, support
from tautolog.core.configs.definitions import Definition, Source
from tautolog.core.errors import InvariantBroken
from tautolog.core.runtime.store_calls import URL

REMOTE_SWITCH: Final = "remote.log.storage.system.enable"
REPLICATION_FACTORS: Final = (
    "default.replication.factor",
    "offsets.topic.replication.factor",
    "share.coordinator.state.topic.replication.factor",
    "transaction.state.log.replication.factor",
)
"""These configs must not be larger than the number of brokers. Otherwise their topics cannot be created."""
KAFKAS_REPLICAS: Final = {"default.replication.factor": "1", "min.insync.replicas.auto": "false"}
"""With these configs, a cluster has Apache Kafka's defaults for the replicas of its topics."""


class BrokerConfig:
    """Typed access to broker configs, with Kafka's names. `settings` are the values from the start."""

    def __init__(self, settings: Mapping[str, str]) -> None:
        self._static = dict(settings)
        self._for_all: Mapping[str, str] = {}
        self._for_this: Mapping[str, str] = {}
        self._read: dict[str, Any] = {}
        self.try_security: Callable[[BrokerConfig, Collection[str]], str | None] = lambda _config, _names: None
        """Gets the configs after a change and the names that it sets. Returns why the listeners cannot use them, or None.

        The server replaces this function, because only it can read keys and certificates.
        """

    @staticmethod
    def check(settings: Mapping[str, str]) -> str | None:
        """Return a sentence about the first unknown name, or the first value that is invalid or refused. Or return None."""
        for name, text in settings.items():
            if definitions.base_name(name) not in definitions.broker():
                return f"Unknown broker config name: {name}{_meant(name)}"
            try:
                text.encode()
            except UnicodeEncodeError:
                return f"The value of {name} is not valid UTF-8"
            if problem := support.problem(name, text, running=False):
                return problem
        # Kafka needs this switch. Here the address is enough, so the switch must only agree with it.
        if REMOTE_SWITCH in settings and BrokerConfig(settings).get_bool(REMOTE_SWITCH) != bool(settings.get(URL)):
            return f"{REMOTE_SWITCH} must be true with {URL} (--remote-storage), and false without it"
        return None

    def change(self, *, for_all: Mapping[str, str], for_this: Mapping[str, str]) -> None:
        """Apply configs that were set at run time: for all brokers (source 3) and for this one (source 2)."""
        self._for_all, self._for_this = for_all, for_this
        self._read.clear()

    def keep(self, values: Mapping[str, str]) -> None:
        """Treat `values`, which are from an earlier start of the broker, as static configs of this start."""
        self._static.update(values)
        self._read.clear()

    def with_own(self, for_this: Mapping[str, str]) -> BrokerConfig:
        """Return the configs that this broker would have if these were set on it."""
        other = BrokerConfig(self._static)
        other.change(for_all=self._for_all, for_this=for_this)
        return other

    def all_layers(self) -> list[tuple[Source, Mapping[str, str]]]:
        """Return the four places with their values, the most important first."""
        return [
            (Source.DYNAMIC_BROKER, self._for_this),
            (Source.DYNAMIC_DEFAULT_BROKER, self._for_all),
            (Source.STATIC_BROKER, self._static),
            (Source.DEFAULT, definitions.broker_defaults()),
        ]

    def text(self, name: str) -> str | None:
        """Return the current text, or None if the config has no value."""
        for _, layer in self.all_layers():
            if name in layer:
                return layer[name]
        return None

    def is_set(self, name: str) -> bool:
        """Whether somebody has chosen the value, at the start or at run time. It may equal the default."""
        return any(name in layer for source, layer in self.all_layers() if source is not Source.DEFAULT)

    def get_int(self, name: str) -> int:
        """The value of an int, long or short config. It must have a value."""
        value = self._value(name)
        if type(value) is not int:
            raise InvariantBroken(f"{name} was asked for as an integer and is {value!r}")
        return value

    def get_bool(self, name: str) -> bool:
        """The value of a boolean config."""
        value = self._value(name)
        if type(value) is not bool:
            raise InvariantBroken(f"{name} was asked for as a boolean and is {value!r}")
        return value

    def get_str(self, name: str) -> str:
        """The text of a config, or an empty string if it has no value."""
        value = self._value(name)
        return "" if value is None else str(value)

    @property
    def data_directory(self) -> str:
        return (self.get_list("log.dirs") or self.get_list("log.dir"))[0]

    def get_list(self, name: str) -> list[str]:
        """The items of a list config, or an empty list if it has no value."""
        value = self._value(name)
        return list(value) if isinstance(value, list) else []

    def allows_anonymous(self, listener: str) -> bool:
        """Whether a listener accepts clients without a login even if the cluster has users."""
        return listener in map(str.upper, self.get_list("allow.anonymous.listeners"))

    def security_of(self, listener: str, mechanism: str = "") -> Mapping[str, str]:
        """Return the security configs of a listener, or of one of its SASL mechanisms.

        A config with the prefix of the listener overrides the config without it. The result is the same object until a change.
        It lacks the stored values that are refused today.
        """
        own = f"listener.name.{listener.lower()}."
        exact = f"{own}{mechanism.lower()}." if mechanism else own
        found: dict[str, str] | None = self._read.get(exact)
        if found is None:
            found = self._read[exact] = {}
            for prefix in ("", own, exact):
                for source, layer in reversed(self.all_layers()):
                    at_start = source in {Source.STATIC_BROKER, Source.DEFAULT}
                    for name, text in layer.items():
                        base = name.removeprefix(prefix) if name.startswith(prefix) else ""
                        known = definitions.broker().get(base) if base.startswith(support.SECURITY) else None
                        if known is not None and (at_start or not _ignored(name, known, text)):
                            found[base] = text if known.sensitive else known.shown(text) or ""
        return found

    def _value(self, name: str) -> Any:
        try:
            return self._read[name]
        except KeyError:
            text = self.text(name)
            value = None if text is None else definitions.broker()[name].read(text)
            self._read[name] = value
            return value


def _ignored(name: str, definition: Definition, text: str) -> bool:
    return definition.mode == "static" or support.problem(name, text, running=True) is not None


def _meant(name: str) -> str:
    """Return the end of a sentence about an unknown name, which says what its author has probably meant."""
    for kind, configs in ("topic", definitions.topic()), ("group", definitions.group()):
        if name in configs and configs[name].synonyms:
            return f", which is a {kind} config; its default for all {kind}s is {configs[name].synonyms[0]}"
        if name in configs:
            return f", which is a {kind} config; set it for each {kind}, because it has no default in the broker"
    return "".join(f" (similar: {similar})" for similar in get_close_matches(name, definitions.broker(), 1, 0.8))
