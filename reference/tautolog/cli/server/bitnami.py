"""Turns the variables of Bitnami's Kafka image that are no configs into configs, for `tautolog serve --from-env`.

That image writes its users into the JAAS entries of the listeners, and so does this module. It has no default
passwords, because everybody knows them. No message quotes a value, because it may be a password.
"""

from __future__ import annotations

import os
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Final, NamedTuple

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


class _Login(NamedTuple):
    """The names of two variables, and the user that the image takes if only the password is set."""

    user_variable: str
    password_variable: str
    default_user: str

    @property
    def variables(self) -> tuple[str, str]:
        return self.user_variable, self.password_variable


_CLIENTS: Final = _Login("KAFKA_CLIENT_USERS", "KAFKA_CLIENT_PASSWORDS", "user")
_BROKERS: Final = _Login("KAFKA_INTER_BROKER_USER", "KAFKA_INTER_BROKER_PASSWORD", "user")
_CONTROLLERS: Final = _Login("KAFKA_CONTROLLER_USER", "KAFKA_CONTROLLER_PASSWORD", "controller_user")
_FIRST_CONTROLLERS: Final = "KAFKA_INITIAL_CONTROLLERS"
OWN: Final = frozenset({*_CLIENTS.variables, *_BROKERS.variables, *_CONTROLLERS.variables, _FIRST_CONTROLLERS})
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
    """Return the defaults of that image, which include its data directory."""
    is_for_bitnami = is_meant(variables)
    roles = settings.get("process.roles", "")
    added = {}
    if is_for_bitnami and "controller" in roles:
        added["listeners"] = "PLAINTEXT://:9092,CONTROLLER://:9093" if "broker" in roles else "CONTROLLER://:9093"
    data = VOLUME / "kafka" / "data"
    if _should_hold_the_data(data, is_for_bitnami=is_for_bitnami) and not _has_node(Path(usual_directory)):
        added["log.dir"] = str(data)
    return added


def _should_hold_the_data(data: Path, *, is_for_bitnami: bool) -> bool:
    """The data goes where the compose file has its volume, or it would end with the container.

    Our image has these folders, because Docker gives their owner to a new volume. So only a mount shows a volume.
    """
    mounts = [folder for folder in (VOLUME, data.parent, data) if os.path.ismount(folder)]
    if is_for_bitnami:
        return bool(mounts) or _has_node(data)
    return any(os.access(folder, os.W_OK) for folder in mounts)


def _has_node(folder: Path) -> bool:
    return os.path.lexists(folder / "meta.properties")


def configs(variables: Mapping[str, str], settings: Mapping[str, str]) -> dict[str, str]:
    """Return the configs that the variables in `OWN` add to `settings`. Raises `InvalidInput`."""
    controller_listener = settings.get("controller.listener.names", "CONTROLLER").strip(", \n").lower()
    sasl_listeners = jaas_file.with_sasl(settings)
    client_listeners = [listener for listener in sasl_listeners if listener != controller_listener]
    added = _first_controllers(variables.get(_FIRST_CONTROLLERS, ""), settings)
    client_users = _users(variables, _CLIENTS)
    broker_users = _users(variables, _BROKERS)
    controller_users = _users(variables, _CONTROLLERS)
    if client_users and not client_listeners:
        raise _lacks_sasl(_CLIENTS)
    if controller_users and controller_listener not in sasl_listeners:
        raise _lacks_sasl(_CONTROLLERS)
    if client_listeners and (client_users or broker_users):
        added |= _of_clients(client_users, broker_users, client_listeners, settings)
    for name, password in controller_users.items():
        mechanism = settings.get("sasl.mechanism.controller.protocol", "PLAIN")
        added["sasl.mechanism.controller.protocol"] = mechanism
        options = {"username": name, "password": password, f"user_{name}": password}
        added |= _entry(controller_listener, mechanism.strip().lower(), options)
    for name in sorted(added):
        if name.endswith("jaas.config") and name in settings:
            raise InvalidInput(
                f"{name} and the variables for users both define the credentials of a listener: remove one"
            )
    return added


def _lacks_sasl(login: _Login) -> InvalidInput:
    return InvalidInput(
        f"{login.password_variable} requires authentication, but its listener does not use SASL: give it "
        f"SASL_PLAINTEXT or SASL_SSL in {PREFIX}LISTENER_SECURITY_PROTOCOL_MAP, "
        f"or remove {login.user_variable} and {login.password_variable}"
    )


def _first_controllers(text: str, settings: Mapping[str, str]) -> dict[str, str]:
    """The bootstrap servers found a cluster, and choose their directory ids themselves."""
    if not text or settings.get("controller.quorum.voters") or settings.get("controller.quorum.bootstrap.servers"):
        return {}
    entries = [re.fullmatch(r"\d+@(.+:\d+):[\w-]+", entry.strip()) for entry in text.split(",") if entry.strip()]
    if not all(entries):
        raise InvalidInput(f"{_FIRST_CONTROLLERS}: write ID@HOST:PORT:DIRECTORY-ID,…")
    return {"controller.quorum.bootstrap.servers": ",".join(entry[1] for entry in entries if entry)}


def _users(variables: Mapping[str, str], login: _Login) -> dict[str, str]:
    """Return the password of each user. Only the variables of the clients are lists."""
    user_text = variables.get(login.user_variable, "")
    password_text = variables.get(login.password_variable, "")
    if not user_text and not password_text:
        return {}
    names = [user_text or login.default_user]
    passwords = [password_text]
    if login is _CLIENTS:
        names = _entries(names[0])
        passwords = _entries(password_text)
    both_end_in_a_comma = len(names) > 1 and names[-1] == passwords[-1] == ""
    if both_end_in_a_comma:  # in only one list, the comma may belong to a password
        del names[-1], passwords[-1]
    if len(names) != len(passwords) or not all(passwords):
        needs = f"{login.password_variable} needs one password for each user in {login.user_variable}"
        raise InvalidInput(f"{needs}; there is no default password")
    names = [name.strip() for name in names]
    if not all(re.fullmatch(r"[\w.$-]+", name) for name in names):
        allowed = "letters, digits and the characters . $ _ -"
        raise InvalidInput(f"{login.user_variable}: a user name may contain only {allowed}")
    return dict(zip(names, passwords, strict=True))


def _entries(text: str) -> list[str]:
    return [entry.strip() for entry in re.split("[,;]", text.strip())]


def _of_clients(
    client_users: Mapping[str, str], broker_users: Mapping[str, str], listeners: list[str], settings: Mapping[str, str]
) -> dict[str, str]:
    """Our brokers call each other on the controller listener. Their user is still known, because tools often use it."""
    mechanisms = settings.get(_MECHANISMS, "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512")
    added = {_MECHANISMS: mechanisms}
    if client_users and "SCRAM" in mechanisms.upper():
        if len(client_users) > 1 or "first.user.name" in settings:
            raise InvalidInput(
                f"{_CLIENTS.user_variable}: only one SCRAM user can be created at startup: "
                f"set {PREFIX}SASL_ENABLED_MECHANISMS=PLAIN, or name one user and add the others with tautolog user"
            )
        ((name, password),) = client_users.items()
        added |= {"first.user.name": name, "first.user.password": password}
    if "PLAIN" not in mechanisms.upper():
        return added
    inter_broker_listener = settings.get("inter.broker.listener.name", "").strip().lower()
    for listener in listeners:
        accepts_brokers = listener == inter_broker_listener or not client_users
        users = {**broker_users, **client_users} if accepts_brokers else client_users
        added |= _entry(listener, "plain", {f"user_{name}": password for name, password in users.items()})
    return added


def _entry(listener: str, mechanism: str, options: Mapping[str, str]) -> dict[str, str]:
    module = _MODULES["plain" if mechanism == "plain" else "scram"]
    escaped = {name: re.sub(r'(["\\])', r"\\\1", text) for name, text in options.items()}
    written = " ".join(f'{name}="{text}"' for name, text in escaped.items())
    return {f"listener.name.{listener}.{mechanism}.sasl.jaas.config": f"{module} required {written};"}
