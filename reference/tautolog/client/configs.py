"""The client configs of a command: `--command-config FILE` and `-X NAME=VALUE`.

The names are those of Kafka's Java client, so a file for Kafka's own tools works here. The most common names of librdkafka and of
kafka-python work, too. kafka-python and aiokafka have the same arguments for TLS and SASL, so one translation serves all commands.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

from tautolog.client.config_files import read_settings
from tautolog.client.errors import InvalidInput, Warn
from tautolog.core.configs import definitions
from tautolog.net.security.client import ClientSecurity
from tautolog.net.security.settings import OAUTHBEARER, SettingsError

_SECURITY: Final = ("security.", "ssl.", "sasl.")
_OF_CLIENTS: Final = ("security.protocol", "sasl.mechanism", "sasl.username", "sasl.password", "ssl.key.location")
"""The security configs that a broker does not have."""
_OF_LIBRDKAFKA: Final = {
    "sasl.mechanisms": "sasl.mechanism",
    "sasl.oauthbearer.client.id": "sasl.oauthbearer.client.credentials.client.id",
    "sasl.oauthbearer.client.secret": "sasl.oauthbearer.client.credentials.client.secret",
    "ssl.ca.location": "ssl.truststore.location",
    "ssl.certificate.location": "ssl.keystore.location",
}
_OF_KAFKA_PYTHON: Final = {
    "security_protocol": "security.protocol",
    "sasl_mechanism": "sasl.mechanism",
    "sasl_plain_username": "sasl.username",
    "sasl_plain_password": "sasl.password",
    "ssl_cafile": "ssl.truststore.location",
    "ssl_certfile": "ssl.keystore.location",
    "ssl_keyfile": "ssl.key.location",
    "ssl_password": "ssl.key.password",
}


def read(path: Path | None) -> dict[str, str]:
    """Read the file of `--command-config`."""
    return read_settings(path, "--command-config")


def split(properties: dict[str, str]) -> tuple[ClientSecurity | None, dict[str, str]]:
    """Return the security that these configs describe, if they have any, and the other configs."""
    properties = {_OF_KAFKA_PYTHON.get(name, name): value for name, value in properties.items()}
    others = {name: value for name, value in properties.items() if not name.startswith(_SECURITY)}
    settings = {_OF_LIBRDKAFKA.get(name, name): value for name, value in properties.items() if name not in others}
    if not settings:
        return None, others
    for name in settings:
        if name not in _OF_CLIENTS and name not in definitions.broker():
            raise InvalidInput(f"{name}: the client has no config with this name")
    if "security.protocol" not in settings:  # the default would send everything without encryption
        raise InvalidInput(f"{next(iter(settings))} needs security.protocol: choose SSL, SASL_SSL or SASL_PLAINTEXT")
    try:
        security = ClientSecurity(settings)
        if security.mechanism == OAUTHBEARER:
            security.token()  # the client libraries would hide the reason of a failure
    except SettingsError as error:
        raise InvalidInput(str(error)) from None
    return security, others


def unused(names: list[str], warn: Warn) -> None:
    """Warn about configs of the file that have no effect. They are no error, because other programs may use the file, too."""
    if names:
        warn(f"--command-config: this command does not use {', '.join(names)}")


def for_kafka_python(security: ClientSecurity) -> dict[str, Any]:
    """Return the arguments for a client of kafka-python."""
    from kafka.net.sasl.oauth import AbstractTokenProvider

    return _arguments(security, AbstractTokenProvider, security.token)


def for_aiokafka(security: ClientSecurity) -> dict[str, Any]:
    """Return the arguments for a client of aiokafka."""
    import asyncio

    from aiokafka.abc import AbstractTokenProvider
    from aiokafka.errors import KafkaConnectionError

    async def token() -> str:
        try:
            return await asyncio.to_thread(security.token)
        except SettingsError as error:
            raise KafkaConnectionError(str(error)) from None  # aiokafka tries again after this error

    return _arguments(security, AbstractTokenProvider, token)


def _arguments(security: ClientSecurity, provider: type, token: Callable[[], Any]) -> dict[str, Any]:
    arguments: dict[str, Any] = {"security_protocol": security.protocol.name, "ssl_context": security.tls}
    if security.mechanism is not None:
        arguments |= {
            "sasl_mechanism": security.mechanism,
            "sasl_plain_username": security.user,
            "sasl_plain_password": security.password,
            "sasl_oauth_token_provider": type("Tokens", (provider,), {"token": staticmethod(token)})(),
        }
    return arguments
