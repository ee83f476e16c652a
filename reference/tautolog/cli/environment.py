"""Reads broker configs from the variables of Apache Kafka's container image, for `tautolog serve --from-env`.

The rules are those of the image `apache/kafka`; `docs/reference/deployment.md` lists them. As there, a variable that is no config does
not stop the start, because Kubernetes adds such variables for each service. But a warning names it.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Final

from tautolog.cli import jaas_file
from tautolog.client.config_files import read_properties, read_settings
from tautolog.client.errors import InvalidInput
from tautolog.core.configs import definitions

PREFIX: Final = "KAFKA_"
MOUNTED: Final = Path("/mnt/shared/config/server.properties")
SECRETS: Final = Path("/etc/kafka/secrets")

_DEFAULTS: Final = {
    "cluster.id": "5L6g3nShT-eMCtK--X86sw",
    "listeners": "PLAINTEXT://:9092",
    "log.dir": "/var/lib/kafka/data",  # the volume of the image; Kafka's own default in /tmp ends with the container
}
_SINGLE_NODE: Final = {
    "listeners": "PLAINTEXT://:9092,CONTROLLER://:9093",
    "advertised.listeners": "PLAINTEXT://localhost:9092",
    "controller.quorum.voters": "1@localhost:9093",
    "node.id": "1",
}
"""The image starts this node if it gets no config at all."""
_OF_SERVE: Final = frozenset(
    {"cluster.id", "fsync", "fsync.interval.ms", "metrics", "log.format", "audit.log", "slow.request.ms"}
)
_FILES: Final = {
    "KAFKA_SSL_KEYSTORE_FILENAME": "ssl.keystore.location",
    "KAFKA_SSL_TRUSTSTORE_FILENAME": "ssl.truststore.location",
}
_PASSWORDS: Final = {
    "KAFKA_SSL_KEY_CREDENTIALS": "ssl.key.password",
    "KAFKA_SSL_KEYSTORE_CREDENTIALS": "ssl.keystore.password",
    "KAFKA_SSL_TRUSTSTORE_CREDENTIALS": "ssl.truststore.password",
}


def config_name(variable: str) -> str:
    """Return the config of a variable. One underscore is a dot, two are an underscore, and three are a hyphen.

    >>> config_name("KAFKA_LISTENER_NAME_SASL__SSL_SCRAM___SHA___256_SASL_JAAS_CONFIG")
    'listener.name.sasl_ssl.scram-sha-256.sasl.jaas.config'
    """
    return variable.removeprefix(PREFIX).lower().replace("_", ".").replace("...", "-").replace("..", "_")


def read_environment(variables: Mapping[str, str], config: Path | None, warn: Callable[[str], None]) -> dict[str, str]:
    """Return the configs of the file, or of the mounted file, overridden by those of the variables. Raises `InvalidInput`."""
    given, unused = _configs(variables)
    if not given.get("advertised.listeners"):
        given.pop("advertised.listeners", None)
    elif not given.get("listeners"):
        given["listeners"] = re.sub(r"://(\[[^]]*\]|[^:]*):", "://0.0.0.0:", given["advertised.listeners"])
    settings = read_settings(config or (MOUNTED if MOUNTED.exists() else None)) | given
    path = jaas_file.location(variables.get("KAFKA_OPTS", ""))
    if path is not None and (logins := jaas_file.configs(path, _DEFAULTS | settings)) is not None:
        settings |= logins
        unused.remove("KAFKA_OPTS")
        if len(variables["KAFKA_OPTS"].split()) > 1:
            unused.append("the other options in KAFKA_OPTS")
    if unused:
        warn(f"these variables have no effect in Tautolog: {', '.join(unused)}")
    cluster = {"cluster.id": variables["CLUSTER_ID"]} if variables.get("CLUSTER_ID") else {}
    return _DEFAULTS | (settings or _SINGLE_NODE) | cluster


def _configs(variables: Mapping[str, str]) -> tuple[dict[str, str], list[str]]:
    """Return the configs in the variables, and the variables that are none, such as the options of Java."""
    settings, secrets, unused = {}, {}, []
    for variable, text in sorted(variables.items()):
        name = config_name(variable)
        if not variable.startswith(PREFIX):
            continue
        if variable in _FILES:
            secrets[_FILES[variable]] = str(SECRETS / text)
        elif variable in _PASSWORDS:
            secrets[_PASSWORDS[variable]] = _password(variable, SECRETS / text)
        elif name in _OF_SERVE or definitions.base_name(name) in definitions.broker():
            settings[name] = _value(variable, text)
        else:
            unused.append(variable)
    return settings | secrets, unused


def _value(variable: str, text: str) -> str:
    r"""The image writes each value into a file of properties, so its escapes count. A line break stays, for example in a key.

    >>> _value("KAFKA_A_B", "one\\ntwo \\\n  three\nfour\n")
    'one\ntwo three\nfour'
    """
    line = re.sub(r"(?<!\\)\r?\n", r"\\n", text.strip())
    return next(iter(read_properties(variable, f"{config_name(variable)}={line}").values()))


def _password(variable: str, path: Path) -> str:
    try:
        return path.read_text(encoding="utf-8").rstrip("\r\n")
    except (OSError, UnicodeError) as error:
        reason = error.strerror if isinstance(error, OSError) else "it is not UTF-8"
        raise InvalidInput(f"{variable}: {path} cannot be read: {reason}") from None
