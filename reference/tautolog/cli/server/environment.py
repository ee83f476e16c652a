"""Reads broker configs from the variables of Apache Kafka's container image, for `tautolog serve --from-env`.

The rules are those of the images `apache/kafka` and `bitnami/kafka`; `docs/reference/deployment.md` lists them. As there, a variable that
is no config does not stop the start, because Kubernetes adds such variables for each service. A warning names it. But one that asks for
logins, permissions, a cluster, a retention or a cleanup is followed or refused, because nobody reads the warning of a
node that seems to work.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Collection, Mapping
from difflib import get_close_matches
from pathlib import Path
from typing import Final

from tautolog.cli.server import bitnami, jaas_file, spellings, topics
from tautolog.client.config_files import read_properties, read_settings
from tautolog.client.errors import InvalidInput
from tautolog.core.configs import definitions
from tautolog.net.options import BOOTSTRAP
from tautolog.net.security.settings import SettingsError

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
_VOLUMES: Final = (
    *("/bitnami", "/bitnami/kafka", "/bitnami/kafka/data", "/kafka"),
    *("/tmp/kafka-logs", "/tmp/kraft-combined-logs"),  # noqa: S108  # nothing is written there
)
"""Where compose files mount the data of Bitnami's, wurstmeister's and Apache Kafka's images."""
_HOST, _PORT = "KAFKA_ADVERTISED_HOST_NAME", "KAFKA_ADVERTISED_PORT"
_OTHER_OPTIONS: Final = "the other options in KAFKA_OPTS"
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
_PROTECTING: Final = re.compile(
    "_(SASL|JAAS|SSL|TLS|AUTH[A-Z]*|ACLS?|USERS?|USERNAME|PASSWORDS?|SECURITY|PRINCIPAL|KERBEROS|OAUTH[A-Z]*|CERTIFICATE"
    "|QUORUM|VOTERS?|CONTROLLERS?|ROLES?|CLUSTER_ID|ID_COMMAND)(_|$)"
)
_KEEPING: Final = re.compile("_RETEN|RETENTION|CLEAN.?UP|CLEANER|COMPACT")
_OFTEN_MISTYPED: Final = ("RETENTION", "CLEANUP")
_MIN_SIMILARITY: Final = 0.85
"""That allows one wrong letter, or two that are swapped."""
_KEEPING_IN_VALUE: Final = re.compile(r"(^|:)(delete,)?compact\b|retention\.[a-z]+ *=|cleanup\.policy *=")
"""A policy, a Java option or an entry of `KAFKA_CREATE_TOPICS` shows its purpose, whatever its variable's name is."""
_OF_OTHERS: Final = re.compile(
    r"_(ZOOKEEPER|JMX|REPORTER|REST|LOG4J)_|_SERVICE_(HOST|PORT)(_|$)|_PORT(_\d+_(TCP|UDP)(_[A-Z]+)?)?$"
)
"""The logins of Kafka to other programs, and the variables that Kubernetes adds for each service."""


def config_name(variable: str) -> str:
    """Return the config of a variable. One underscore is a dot, two are an underscore, and three are a hyphen.

    >>> config_name("KAFKA_LISTENER_NAME_SASL__SSL_SCRAM___SHA___256_SASL_JAAS_CONFIG")
    'listener.name.sasl_ssl.scram-sha-256.sasl.jaas.config'
    """
    name = variable.removeprefix(bitnami.PREFIX if variable.startswith(bitnami.PREFIX) else PREFIX)
    return name.lower().replace("_", ".").replace("...", "-").replace("..", "_")


def _variable_name(prefix: str, config: str) -> str:
    return prefix + config.replace("_", "__").replace("-", "___").replace(".", "_").upper()


def read_environment(variables: Mapping[str, str], config: Path | None, warn: Callable[[str], None]) -> dict[str, str]:
    """Return the configs of the file, or of the mounted file, overridden by those of the variables. Raises `InvalidInput`."""
    variables = _with_files({variable: _unquoted(variable, text) for variable, text in variables.items()})
    for variable in sorted(bitnami.OWN & variables.keys()):
        if spellings.unquoted(variables[variable]) != variables[variable]:
            warn(f"the quotes in {variable} are part of the password; remove them unless clients send them, too")
    given, unused = _configs(variables)
    if not given.get("advertised.listeners"):
        given.pop("advertised.listeners", None)
    defaults = _DEFAULTS | bitnami.defaults(variables, given, _DEFAULTS["log.dir"])
    if (
        "advertised.listeners" in given
        and not given.get("listeners")
        and defaults["listeners"] == _DEFAULTS["listeners"]
    ):
        given["listeners"] = re.sub(r"://(\[[^]]*\]|[^:]*):", "://0.0.0.0:", given["advertised.listeners"])
    settings = read_settings(config or (MOUNTED if MOUNTED.exists() else None)) | given
    try:
        if not bitnami.OWN.isdisjoint(variables):
            settings |= bitnami.configs(variables, defaults | settings)
    except SettingsError as error:
        raise InvalidInput(str(error)) from None
    path = jaas_file.location(variables.get("KAFKA_OPTS", ""))
    if path is not None and (logins := jaas_file.configs(path, defaults | settings)) is not None:
        settings |= logins
        unused.remove("KAFKA_OPTS")
        if len(variables["KAFKA_OPTS"].split()) > 1:
            unused.append(_OTHER_OPTIONS)
            variables = {**variables, _OTHER_OPTIONS: variables["KAFKA_OPTS"]}
    if needed := [variable for variable in unused if _must_be_followed(variable, variables.get(variable, ""))]:
        raise InvalidInput(
            "Tautolog cannot apply these variables, which affect authentication, authorization or cluster membership: "
            f"{', '.join(needed)}; correct or remove them (docs/reference/deployment.md has the variables that work)"
        )
    if needed := [variable for variable in unused if _decides_removals(variable, variables.get(variable, ""))]:
        raise InvalidInput(
            "Tautolog cannot apply these variables, so it might delete records that they are meant to keep: "
            f"{', '.join(map(_with_correction, needed))}; correct or remove them"
        )
    _refuse_part_of_a_zookeeper_cluster(unused, settings)
    if advertised := _advertised_host(variables, defaults | settings):
        settings["advertised.listeners"] = advertised
        unused = [variable for variable in unused if variable not in {_HOST, _PORT}]
    if unused:
        warn(f"these variables have no effect in Tautolog: {', '.join(unused)}")
    cluster = {"cluster.id": variables["CLUSTER_ID"]} if variables.get("CLUSTER_ID") else {}
    return defaults | (settings or _SINGLE_NODE) | cluster


def unused_volumes(data: Path) -> list[str]:
    """Return a warning for each volume that seems to be meant for the data. It is not simply used, because it may be one with scripts."""
    return [
        f"the data is in {data}, not in the volume at {volume}; to use that volume, set KAFKA_LOG_DIRS={volume}/data"
        for volume in _VOLUMES
        if data == Path(_DEFAULTS["log.dir"]) and os.path.ismount(volume)
    ]


def _advertised_host(variables: Mapping[str, str], settings: Mapping[str, str]) -> str | None:
    """Compose files with `KAFKA_CREATE_TOPICS` were written for wurstmeister's image, and most of them give their address in this way.

    >>> _advertised_host({_HOST: "kafka"}, {"listeners": "PLAINTEXT://:9094"})
    'PLAINTEXT://kafka:9094'
    >>> _advertised_host({_HOST: "kafka"}, {"listeners": "INSIDE://:9092"})
    """
    listener = re.search(r"(?:^|,)\s*PLAINTEXT://[^,]*:(\d+)", settings["listeners"])
    if not variables.get(_HOST) or listener is None or "advertised.listeners" in settings:
        return None
    return f"PLAINTEXT://{variables[_HOST]}:{variables.get(_PORT) or listener[1]}"


def with_variables(refusal: str, variables: Mapping[str, str]) -> str:
    """Add the variables of the configs that a refusal names.

    >>> with_variables("node.id is missing, or set allow.anonymous.listeners=A,B", {})
    'node.id is missing, or set allow.anonymous.listeners=A,B (as variables: KAFKA_NODE_ID, KAFKA_ALLOW_ANONYMOUS_LISTENERS=A,B)'
    """
    prefix = bitnami.PREFIX if bitnami.is_meant(variables) else PREFIX
    named = {
        name: _variable_name(prefix, name) + value
        for name, value in re.findall(r"(?<![\w./-])([a-z][\w-]*(?:\.[\w-]+)*)(=[\w,]+(?![\w.:/@]))?", refusal)
        if _is_config(name) and ("." in name or name == "listeners")
    }
    return f"{refusal} (as variables: {', '.join(named.values())})" if named else refusal


def _is_config(name: str) -> bool:
    return name in _OF_SERVE or definitions.base_name(name) in definitions.broker()


def _unquoted(variable: str, text: str) -> str:
    """Quotes stay in a password, and in an id or a path under which a broker may have stored data."""
    stays = re.search(r"PASSWORDS?$|SECRET$|CLUSTER_ID$", variable) or os.path.lexists(text)
    return text if stays else spellings.unquoted(text)


def _with_files(variables: Mapping[str, str]) -> dict[str, str]:
    """Bitnami's image reads a variable from the file that `NAME_FILE` names, which keeps a password out of a compose file."""
    found = dict(variables)
    for variable in sorted({*bitnami.OWN, *bitnami.ALIASES}):
        if path := found.pop(f"{variable}_FILE", None):
            found[variable] = _password(f"{variable}_FILE", Path(path))
    return found


def _configs(variables: Mapping[str, str]) -> tuple[dict[str, str], list[str]]:
    """Return the configs in the variables, and the variables that are none, such as the options of Java."""
    settings: dict[str, str] = {}
    secrets, unused, sources = {}, [], {}
    # The form of Apache Kafka's image comes first, because it wins.
    for variable, text in sorted(variables.items(), key=lambda item: (_is_of_bitnami(item[0]), item)):
        name = bitnami.ALIASES.get(variable) or config_name(variable)
        if not variable.startswith(PREFIX) or variable in {*bitnami.OWN, topics.VARIABLE, topics.SEPARATOR}:
            continue
        if variable in _FILES:
            secrets[_FILES[variable]] = str(SECRETS / text)
        elif variable in _PASSWORDS:
            secrets[_PASSWORDS[variable]] = _password(variable, SECRETS / text)
        elif not _is_config(name):
            unused.append(variable)
        elif name not in settings:
            settings[name], sources[name] = _value(variable, text), variable
        elif settings[name] != _value(variable, text):
            is_vital = _must_be_followed(variable, "set") or definitions.decides_removals(name)
            if is_vital or name in {"node.id", "broker.id", "listeners", "process.roles"}:
                raise InvalidInput(f"{sources[name]} and {variable} give {name} different values: remove one of them")
            unused.append(variable)
    return settings | secrets, unused


def _is_of_bitnami(variable: str) -> bool:
    return variable.startswith(bitnami.PREFIX) or variable in bitnami.ALIASES


def _must_be_followed(variable: str, text: str) -> bool:
    """Whether a node that ignored this variable could be open to everybody, or be a cluster of its own."""
    asks = text.strip().lower() not in {"", "false", "no", "none"}
    return asks and _PROTECTING.search(variable) is not None and _OF_OTHERS.search(variable) is None


def _decides_removals(variable: str, text: str) -> bool:
    """Whether a node that ignored this variable could delete records. Confluent's own topics do not exist here."""
    if not text.strip() or _OF_OTHERS.search(variable) or "_CONFLUENT_" in variable:
        return False
    name = config_name(variable)
    if name in definitions.topic():
        return definitions.decides_removals(name)
    if _KEEPING.search(variable.upper()) or _KEEPING_IN_VALUE.search(text):
        return True
    words = re.findall("[A-Z]+", variable.upper())
    return any(get_close_matches(word, _OFTEN_MISTYPED, cutoff=_MIN_SIMILARITY) for word in words)


def _with_correction(variable: str) -> str:
    """Add the right name to a variable that has the name of a topic config.

    >>> _with_correction("KAFKA_CFG_RETENTION_MS")
    'KAFKA_CFG_RETENTION_MS (the default for topics is KAFKA_CFG_LOG_RETENTION_MS)'
    """
    config = definitions.topic().get(config_name(variable))
    if config is None or not config.synonyms:
        return variable
    prefix = bitnami.PREFIX if variable.startswith(bitnami.PREFIX) else PREFIX
    return f"{variable} (the default for topics is {_variable_name(prefix, config.synonyms[0])})"


def _refuse_part_of_a_zookeeper_cluster(unused: Collection[str], settings: Mapping[str, str]) -> None:
    """A single broker works without its ZooKeeper. Each of several would be a cluster of its own, with other records."""
    zookeeper = next((variable for variable in unused if variable.endswith("_ZOOKEEPER_CONNECT")), None)
    if zookeeper is None or settings.get("controller.quorum.voters") or settings.get(BOOTSTRAP):
        return
    numbers = {name: int(text) for name, text in sorted(settings.items()) if text.isdecimal() and len(text) < 12}
    for name, number in numbers.items():
        copies = name.endswith(("replication.factor", "min.insync.replicas", "min.isr")) and number > 1
        if copies or (name in {"broker.id", "node.id"} and 2 <= number % 100 <= 9):
            prefix = zookeeper.removesuffix("ZOOKEEPER_CONNECT")
            raise InvalidInput(
                f"Tautolog has no ZooKeeper, and {name}={number} shows that this is one of several brokers: give each of them "
                f"{prefix}CONTROLLER_QUORUM_VOTERS=ID@HOST:9093,… with all voters, CONTROLLER://:9093 in {prefix}LISTENERS, and "
                f"the same CLUSTER_ID; for a single broker, remove {zookeeper}"
            )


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
