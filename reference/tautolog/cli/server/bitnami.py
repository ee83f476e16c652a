"""Turns the variables of Bitnami's Kafka image that are no configs into configs, for `tautolog serve --from-env`.

That image writes its users into the JAAS entries of the listeners, and so does this module. It has no default passwords, because everybody
knows them. No message quotes a value, because it may be a password.
"""

from __future__ import annotations

import os
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from tautolog.cli.server import jaas_file
from tautolog.client.errors import InvalidInput

PREFIX: Final = "KAFKA_CFG_"
VOLUME: Final = Path("/bitnami")
ALIASES: Final = {
    "KAFKA_KRAFT_CLUSTER_ID": "cluster.id",
    "KAFKA_TLS_CLIENT_AUTH": "ssl.client.auth",
    "KAFKA_TLS_TYPE": "ssl.keystore.type",
    "KAFKA_CERTIFICATE_PASSWORD": "ssl.key.password",
}
_CLIENTS: Final = "KAFKA_CLIENT_USERS", "KAFKA_CLIENT_PASSWORDS"
_BROKERS: Final = "KAFKA_INTER_BROKER_USER", "KAFKA_INTER_BROKER_PASSWORD"
_NODES: Final = "KAFKA_CONTROLLER_USER", "KAFKA_CONTROLLER_PASSWORD"
_DEFAULT_USERS: Final = {_CLIENTS: "user", _BROKERS: "user", _NODES: "controller_user"}
_FIRST_CONTROLLERS: Final = "KAFKA_INITIAL_CONTROLLERS"
OWN: Final = frozenset({*_CLIENTS, *_BROKERS, *_NODES, _FIRST_CONTROLLERS})
"""`configs` reads these variables."""
_MECHANISMS: Final = "sasl.enabled.mechanisms"
_MODULES: Final = {
    "plain": "org.apache.kafka.common.security.plain.PlainLoginModule",
    "scram": "org.apache.kafka.common.security.scram.ScramLoginModule",
}


def is_meant(variables: Mapping[str, str]) -> bool:
    """Whether these variables were written for Bitnami's image."""
    return any(variable.startswith(PREFIX) for variable in variables)


def defaults(variables: Mapping[str, str], settings: Mapping[str, str], usual_directory: str) -> dict[str, str]:
    """The defaults of that image. The data goes where the compose file has its volume, or it would end with the container.

    Our image has the folders of `VOLUME`, because Docker gives their owner to a new volume. So only a mount shows that there is a volume.
    """
    found, meant = {}, is_meant(variables)
    if meant and "controller" in settings.get("process.roles", ""):
        clients = "PLAINTEXT://:9092," if "broker" in settings["process.roles"] else ""
        found["listeners"] = f"{clients}CONTROLLER://:9093"
    data = VOLUME / "kafka" / "data"
    mounts = filter(os.path.ismount, (VOLUME, data.parent, data))
    has_volume = any(meant or os.access(folder, os.W_OK) for folder in mounts)
    if (has_volume or (meant and _has_node(data))) and not _has_node(Path(usual_directory)):
        found["log.dir"] = str(data)
    return found


def _has_node(folder: Path) -> bool:
    return os.path.lexists(folder / "meta.properties")


def configs(variables: Mapping[str, str], settings: Mapping[str, str]) -> dict[str, str]:
    """Return the configs that the variables in `OWN` add to `settings`. Raises `InvalidInput` for one that cannot be followed."""
    nodes = settings.get("controller.listener.names", "CONTROLLER").strip(", \n").lower()
    with_sasl = jaas_file.with_sasl(settings)
    for_clients = [listener for listener in with_sasl if listener != nodes]
    found = _first_controllers(variables.get(_FIRST_CONTROLLERS, ""), settings)
    users, brokers, own = (_users(variables, pair) for pair in (_CLIENTS, _BROKERS, _NODES))
    for pair, given, served in ((_CLIENTS, users, for_clients), (_NODES, own, nodes in with_sasl)):
        if given and not served:
            raise InvalidInput(
                f"{pair[1]} requires authentication, but its listener does not use SASL: "
                f"give it SASL_PLAINTEXT or SASL_SSL in {PREFIX}LISTENER_SECURITY_PROTOCOL_MAP, or remove {' and '.join(pair)}"
            )
    if users or (brokers and for_clients):
        found |= _of_clients(users, brokers, for_clients, settings)
    for name, password in own.items():
        mechanism = settings.get("sasl.mechanism.controller.protocol", "PLAIN")
        found["sasl.mechanism.controller.protocol"] = mechanism
        options = {"username": name, "password": password, f"user_{name}": password}
        found |= _entry(nodes, mechanism.strip().lower(), options)
    if clashing := sorted(name for name in found if name.endswith("jaas.config") and name in settings):
        raise InvalidInput(
            f"{clashing[0]} and the variables for users both define the credentials of a listener: remove one"
        )
    return found


def _first_controllers(text: str, settings: Mapping[str, str]) -> dict[str, str]:
    """The bootstrap servers found a cluster, and choose their directory ids themselves."""
    if not text or settings.get("controller.quorum.voters") or settings.get("controller.quorum.bootstrap.servers"):
        return {}
    entries = [re.fullmatch(r"\d+@(.+:\d+):[\w-]+", entry.strip()) for entry in text.split(",") if entry.strip()]
    if not all(entries):
        raise InvalidInput(f"{_FIRST_CONTROLLERS}: write ID@HOST:PORT:DIRECTORY-ID,…")
    return {"controller.quorum.bootstrap.servers": ",".join(entry[1] for entry in entries if entry)}


def _users(variables: Mapping[str, str], pair: tuple[str, str]) -> dict[str, str]:
    names, passwords = (variables.get(variable, "") for variable in pair)
    if not names and not passwords:
        return {}
    names = names or _DEFAULT_USERS[pair]
    listed, secrets = (_entries(text) if pair == _CLIENTS else [text] for text in (names, passwords))
    if listed[-1] == secrets[-1] == "" and len(listed) > 1:  # in only one list, the comma may belong to a password
        del listed[-1], secrets[-1]
    if len(listed) != len(secrets) or not all(secrets):
        raise InvalidInput(f"{pair[1]} needs one password for each user in {pair[0]}; there is no default password")
    if not all(re.fullmatch(r"[\w.$-]+", name.strip()) for name in listed):
        raise InvalidInput(f"{pair[0]}: a user name may contain only letters, digits and the characters . $ _ -")
    return {name.strip(): password for name, password in zip(listed, secrets, strict=True)}


def _entries(text: str) -> list[str]:
    return [entry.strip() for entry in re.split("[,;]", text.strip())]


def _of_clients(
    users: Mapping[str, str], brokers: Mapping[str, str], listeners: list[str], settings: Mapping[str, str]
) -> dict[str, str]:
    """Brokers call each other on the listener for nodes. Their user is still known, because tools often log in with it."""
    mechanisms = settings.get(_MECHANISMS, "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512")
    found = {_MECHANISMS: mechanisms}
    if users and "SCRAM" in mechanisms.upper():
        if len(users) > 1 or "first.user.name" in settings:
            raise InvalidInput(
                f"{_CLIENTS[0]}: only one SCRAM user can be created at startup: "
                f"set {PREFIX}SASL_ENABLED_MECHANISMS=PLAIN, or name one user and add the others with tautolog user"
            )
        ((found["first.user.name"], found["first.user.password"]),) = users.items()
    between = settings.get("inter.broker.listener.name", "").strip().lower()
    for listener in listeners if "PLAIN" in mechanisms.upper() else ():
        known = {**brokers, **users} if listener == between or not users else users
        found |= _entry(listener, "plain", {f"user_{name}": password for name, password in known.items()})
    return found


def _entry(listener: str, mechanism: str, options: Mapping[str, str]) -> dict[str, str]:
    module = _MODULES["plain" if mechanism == "plain" else "scram"]
    escaped = {name: re.sub(r'(["\\])', r"\\\1", text) for name, text in options.items()}
    written = " ".join(f'{name}="{text}"' for name, text in escaped.items())
    return {f"listener.name.{listener}.{mechanism}.sasl.jaas.config": f"{module} required {written};"}
