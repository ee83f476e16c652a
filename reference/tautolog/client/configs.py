"""The client configs of a command: `--command-config FILE` and `-X NAME=VALUE`.

The file of an application works here, from Java or librdkafka. A command takes the configs that mean something to it, and skips the
others, but never one that asks for security. kafka-python and aiokafka have the same arguments for TLS and SASL.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any, Final

from tautolog.client import config_names
from tautolog.client.config_files import read_settings
from tautolog.client.errors import InvalidInput, Warn
from tautolog.common.oauth import OAuthToken
from tautolog.core.configs import definitions, support
from tautolog.net.security.client import ClientSecurity
from tautolog.net.security.settings import OAUTHBEARER, SettingsError, jaas_options
from tautolog.net.security.tls import PROVIDER_CAS
from tautolog.net.security.token_source import EXTENSIONS, TOKEN_FUNCTION, URLENCODE, TokenSource
from tautolog.protocol import scram

SECURITY: Final = ("security.", "ssl.", "sasl.", "enable.ssl.", "https.ca.")
_OF_CLIENTS: Final = (
    "security.protocol",
    "sasl.mechanism",
    "sasl.username",
    "sasl.password",
    TOKEN_FUNCTION,
    EXTENSIONS,
    URLENCODE,
    *PROVIDER_CAS,
)
"""The security configs that a broker does not have."""
_KAFKAS_CLASSES: Final = frozenset(
    f"org.apache.kafka.common.security.oauthbearer.{name}"
    for name in (
        "OAuthBearerLoginCallbackHandler",
        "secured.OAuthBearerLoginCallbackHandler",
        "DefaultJwtRetriever",
        "ClientCredentialsJwtRetriever",
        "FileJwtRetriever",
        "DefaultJwtValidator",
        "ClientJwtValidator",
    )
)
"""The classes of Kafka that get a token in the same way as a command does."""
_OF_TOKEN_CLASSES: Final = ("sasl.login.callback.handler.class", "sasl.oauthbearer.jwt.retriever.class")
_OF_KERBEROS: Final = "sasl.kerberos."
"""The prefix of the configs of Kerberos. They have no effect with another mechanism, and GSSAPI is refused."""
_OF_LIBRARY: Final = ("client.id", "client.rack", "client.dns.lookup", "proxy.url", "socks5.proxy")
"""The configs with a text that kafka-python gets. For the others it wants objects, or they make a client act as the application."""
_ONLY_BY_HAND: Final = ("api.version", "group.instance.id")
"""More of them, which only `-X` passes on."""
_ADDRESSES: Final = re.compile(r"(?i)(?!https?:)(\w+://)?(\[[\w:]+\]|[\w-]*[a-z.][\w.-]*):\d{1,5}([\s,].*)?")
UNUSED: Final = ("enable.auto.commit", "transactional.id", "partitioner", "partition.assignment.strategy")
"""A command commits only what it has printed, must not fence a producer, and cannot load a class."""


def read(path: Path | None) -> dict[str, str]:
    """Read the file of `--command-config`."""
    return config_names.standard(read_settings(path, "--command-config"))


def refuse_other_brokers(from_file: Mapping[str, str]) -> None:
    """Refuse a file that has its brokers under another name. Call it before a command falls back to the default cluster."""
    for name, value in from_file.items():
        of_client = name in _OF_LIBRARY or name.startswith(SECURITY) or config_names.is_common(name)
        named = re.search(r"bootstrap(?!.*\.ms$)|(^|\.)(brokers?|servers|broker\.list)$", name)
        if value and "schema.registry." not in name and (named or (_ADDRESSES.fullmatch(value) and not of_client)):
            advice = "name it bootstrap.servers, or give --bootstrap"
            raise InvalidInput(f"--command-config has no bootstrap.servers, but {name} may name a cluster: {advice}")


def split(properties: dict[str, str], *, chosen: bool = False) -> tuple[ClientSecurity | None, dict[str, str]]:
    """Return the security that these configs describe, if they have any, and the other configs.

    `chosen` says that `security.protocol` is from the command line, so that it wins over all that the file asks for.
    """
    properties = config_names.standard(properties)
    others = {name: value for name, value in properties.items() if not name.startswith(SECURITY)}
    settings = {name: value for name, value in properties.items() if name not in others}
    for name, value in settings.items():
        if name == "enable.ssl.certificate.verification":
            raise InvalidInput(f"{name}={value} is not supported: name the broker's certificate in ssl.ca.location")
        if value and name not in _OF_CLIENTS and name not in definitions.broker() and not name.startswith(_OF_KERBEROS):
            raise InvalidInput(
                f"{name}: the client has no config with this name, and unknown security configs are never ignored; correct or remove it"
            )
    if "security.protocol" not in settings:  # the default would send everything without encryption
        for name, value in properties.items():
            if value and (name in settings or _asks_for_security(name, value)):
                choices = "SSL, SASL_SSL or SASL_PLAINTEXT"
                raise InvalidInput(f"{name} needs security.protocol, with exactly this name: choose {choices}")
        return None, others
    protocol = settings["security.protocol"].upper()
    for name, value in others.items():
        asked = value.upper() if name.endswith("security.protocol") and "schema.registry." not in name else ""
        if not chosen and any(part in asked and part not in protocol for part in ("SSL", "SASL")):
            advice = "choose with -X security.protocol=…"
            raise InvalidInput(f"{name} is {value}, but security.protocol is {protocol}: {advice}")
    try:
        _refuse_unsupported(settings)
        security = ClientSecurity(settings)
        if security.tokens is not None:
            security.tokens.get()  # the client libraries would hide the reason of a failure
    except SettingsError as error:
        raise InvalidInput(str(error)) from None
    return security, others


def _refuse_unsupported(settings: Mapping[str, str]) -> None:
    """Raise `SettingsError` for a known config that asks for something which the client would not do."""
    for name, value in settings.items():
        definition = definitions.broker().get(name)
        if not value or definition is None or value.strip() in _KAFKAS_CLASSES:
            continue
        if name in _OF_TOKEN_CLASSES and settings.get(TOKEN_FUNCTION):
            continue  # the function replaces the class, so one file serves Java, too
        if name.startswith("sasl.oauthbearer.assertion.") and not settings.get(TOKEN_FUNCTION):
            raise SettingsError(f"{name} is not supported: use a client secret, or {TOKEN_FUNCTION}")
        if refusal := support.refusal(name, definition, value, running=False):
            raise SettingsError(f"{refusal}; remove it, or give -X {name}=")
    if settings.get("sasl.mechanism", "").upper() != OAUTHBEARER:
        for name in jaas_options(settings):
            if name.startswith("ssl."):
                raise SettingsError(f"in sasl.jaas.config, {name} works only for OAUTHBEARER: give it its own line")


def _asks_for_security(name: str, value: str) -> bool:
    """Recognise a config for security behind a prefix, such as `producer.` or `spring.kafka.`, or with a typing error, or `SSL://`."""
    if "schema.registry." in name:
        return False
    if re.search(r"(?i)^\W*(sasl_ssl|sasl_plaintext|ssl)\W*$|(^|[\s,])\w*(ssl|tls|sasl)\w*://", value):
        return True
    return re.search(r"\.sasl\.|(kafka|producer|consumer|admin|properties|default)\.ssl\.", name) is not None


def unused(names: Iterable[str], warn: Warn) -> None:
    """Warn about configs of the file that have no effect. They are no error, because other programs may use the file, too."""
    if listed := ", ".join(names):
        warn(f"--command-config: this command does not use {listed}")


def tuning(
    defaults: Mapping[str, Any], chosen: Mapping[str, Any], from_file: Mapping[str, str], by_hand: Mapping[str, str]
) -> dict[str, Any]:
    """Return the arguments for a client of kafka-python, which has these `defaults`.

    `chosen` are the arguments of the command. The file changes only their times, and `-X` changes each.
    """
    arguments = dict(chosen)
    for name, text in {**from_file, **by_hand}.items():
        key = name.replace(".", "_")
        if key not in defaults or name in UNUSED or (key in chosen and name not in by_hand and not key.endswith("_ms")):
            continue
        kind = type(defaults[key])
        if name in {"acks", "compression.type"}:
            arguments[key] = None if text == "none" else -1 if text == "all" else config_names.typed(name, text, kind)
        elif kind in {bool, int, float} or name in _OF_LIBRARY or (name in _ONLY_BY_HAND and name in by_hand):
            arguments[key] = config_names.typed(name, text, kind)
    if "max.block.ms" not in by_hand and "max_block_ms" in arguments:
        # An application may never wait, and send again later. A command has to wait for its first metadata.
        arguments["max_block_ms"] = max(arguments["max_block_ms"], chosen.get("max_block_ms", 10_000))
    return arguments | _consistent({**defaults, **arguments})


def _consistent(config: dict[str, Any]) -> dict[str, Any]:
    """Return the changes that kafka-python needs for combinations that Java or librdkafka accept."""
    timeout = config["request_timeout_ms"]
    changes: dict[str, Any] = {}
    if "acks" in config:
        idempotent = config["enable_idempotence"] and config["acks"] in {-1, "all"} and config["retries"] > 0
        in_flight = "max_in_flight_requests_per_connection"
        changes |= {"enable_idempotence": idempotent, in_flight: min(config[in_flight], 5)}
        changes["delivery_timeout_ms"] = max(config["delivery_timeout_ms"], config["linger_ms"] + timeout)
    if "fetch_max_wait_ms" in config:
        changes["fetch_max_wait_ms"] = min(config["fetch_max_wait_ms"], timeout // 2)
        changes["connections_max_idle_ms"] = max(config["connections_max_idle_ms"], timeout + 1)
    return changes


class _Provider:
    """A token provider for kafka-python or aiokafka. Neither reports a refusal to it, so each login tries a new token.

    A worker takes `source` instead, and keeps its tokens.
    """

    def __init__(self, source: TokenSource) -> None:
        self.source = source
        self._extensions: Mapping[str, str] = {}

    def extensions(self) -> Mapping[str, str]:
        """Those of the last token. Both libraries call this right after `token`."""
        return self._extensions

    def _give(self, token: OAuthToken) -> str:
        self._extensions = token.extensions
        return token.value


def for_kafka_python(security: ClientSecurity) -> dict[str, Any]:
    """Return the arguments for a client of kafka-python."""
    from kafka.net.sasl.oauth import AbstractTokenProvider

    class Provider(_Provider, AbstractTokenProvider):  # type: ignore[misc]  # kafka-python has no types
        def token(self) -> str:
            token, _ = self.source.new_or_fallback()
            return self._give(token)

    arguments = _arguments(security, Provider)
    if security.mechanism in scram.BY_NAME:  # unlike aiokafka, it sends a comma as it is, which ends the field
        arguments["sasl_plain_username"] = scram.escaped(security.user)
    return arguments


def for_aiokafka(security: ClientSecurity) -> dict[str, Any]:
    """Return the arguments for a worker, or a client of aiokafka."""
    import asyncio

    from aiokafka.abc import AbstractTokenProvider
    from aiokafka.errors import KafkaConnectionError

    class Provider(_Provider, AbstractTokenProvider):  # type: ignore[misc]  # aiokafka has no types
        async def token(self) -> str:
            try:
                token, _ = await asyncio.to_thread(self.source.new_or_fallback)
            except SettingsError as error:
                raise KafkaConnectionError(str(error)) from None  # aiokafka tries again after this error
            return self._give(token)

    return _arguments(security, Provider)


def _arguments(security: ClientSecurity, provider: type[_Provider]) -> dict[str, Any]:
    arguments: dict[str, Any] = {"security_protocol": security.protocol.name, "ssl_context": security.tls}
    if security.mechanism is not None:
        arguments |= {
            "sasl_mechanism": security.mechanism,
            "sasl_plain_username": security.user,
            "sasl_plain_password": security.password,
        }
    if security.tokens is not None:
        arguments["sasl_oauth_token_provider"] = provider(security.tokens)
    return arguments
