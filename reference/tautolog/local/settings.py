"""The configs of the brokers of a `Cluster`: its defaults, what it decides itself, and its own listener beside one with SASL."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from tautolog.core.configs import definitions, support
from tautolog.core.configs.broker import REPLICATION_FACTORS, BrokerConfig
from tautolog.core.runtime.node import ANONYMOUS, CONTROLLERS
from tautolog.core.services import CLIENTS
from tautolog.local.broker_process import BrokerError
from tautolog.net.security.policy import protocol_of
from tautolog.net.security.settings import SettingsError

OWN_LISTENER: Final = "SUPERVISOR"
"""If clients must log in, the cluster sends its own requests to this listener."""
PROTOCOLS: Final = "listener.security.protocol.map"
_ADDRESSES: Final = f"choose the port with port=, and ask for SASL with {PROTOCOLS}={CLIENTS}:SASL_PLAINTEXT"
_DECIDED: Final = {
    **dict.fromkeys(("listeners", "advertised.listeners"), _ADDRESSES),
    **dict.fromkeys(("log.dir", "log.dirs", "metadata.log.dir"), "the data is in a temporary folder"),
    **dict.fromkeys(
        (
            "broker.id",
            "controller.listener.names",
            "controller.quorum.bootstrap.servers",
            "controller.quorum.voters",
            "node.id",
            "process.roles",
        ),
        "each broker is also a controller, and their ids begin with 1",
    ),
}
"""Configs that the cluster sets itself, with an advice for each."""


def of_brokers(brokers: int, given: Mapping[str, str]) -> dict[str, str]:
    """Return all configs. Raises `BrokerError` if the given ones are wrong."""
    if complaint := BrokerConfig.check(given):
        raise BrokerError(complaint)
    settings = {
        "broker.session.timeout.ms": "3000",
        "group.initial.rebalance.delay.ms": "0",
        "min.insync.replicas": str(min(2, brokers)),
        "offsets.topic.num.partitions": "1",
        **dict.fromkeys(REPLICATION_FACTORS, str(min(3, brokers))),
    } | {name: text for name, text in given.items() if name not in _DECIDED}
    if needs_login(settings):
        for name, separator, added in (
            (PROTOCOLS, ",", f"{OWN_LISTENER}:PLAINTEXT"),
            ("allow.anonymous.listeners", ",", f"{OWN_LISTENER},{CONTROLLERS}"),
            *([("super.users", ";", ANONYMOUS)] if settings.get("authorizer.class.name") else []),
        ):
            settings[name] = separator.join(filter(None, (settings.get(name), added)))
    return settings


def needs_login(settings: Mapping[str, str]) -> bool:
    """Whether the listener for clients has SASL. Raises `BrokerError` if it has TLS."""
    try:
        protocol = protocol_of(BrokerConfig(settings), CLIENTS)
    except SettingsError as error:
        raise BrokerError(str(error)) from None
    if protocol.tls:
        raise BrokerError(
            f"{PROTOCOLS}: these brokers cannot have TLS, because a proxy reads the requests of clients: use PLAINTEXT or SASL_PLAINTEXT"
        )
    return protocol.sasl


def replaced(given: Mapping[str, str]) -> list[str]:
    """Return a sentence for each given config that the cluster sets itself."""
    return [f"{name} has no effect: {_DECIDED[name]}" for name in given if name in _DECIDED]


def unused_of_topic(topic: str, given: Mapping[str, str]) -> list[str]:
    """Return a sentence for each config of a topic that has no effect."""
    unused = [name for name in given if not support.has_effect(name, definitions.topic().get(name))]
    return [f"{name} of topic {topic} has no effect in Tautolog" for name in unused]
