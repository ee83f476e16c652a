"""The names and values of client configs. Java's are the standard here; those of librdkafka and kafka-python are translated."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

from tautolog.client.errors import InvalidInput
from tautolog.common import values

_OF_LIBRDKAFKA: Final = {
    "compression.codec": "compression.type",
    "fetch.message.max.bytes": "max.partition.fetch.bytes",
    "fetch.wait.max.ms": "fetch.max.wait.ms",
    "max.in.flight": "max.in.flight.requests.per.connection",
    "message.max.bytes": "max.request.size",
    "message.send.max.retries": "retries",
    "message.timeout.ms": "delivery.timeout.ms",
    "metadata.broker.list": "bootstrap.servers",
    "queue.buffering.max.ms": "linger.ms",
    "request.required.acks": "acks",
    "sasl.mechanisms": "sasl.mechanism",
    "sasl.oauthbearer.client.id": "sasl.oauthbearer.client.credentials.client.id",
    "sasl.oauthbearer.client.secret": "sasl.oauthbearer.client.credentials.client.secret",
    "ssl.ca.location": "ssl.truststore.location",
    "ssl.ca.pem": "ssl.truststore.certificates",
    "ssl.certificate.location": "ssl.keystore.location",
    "ssl.certificate.pem": "ssl.keystore.certificate.chain",
    "ssl.key.pem": "ssl.keystore.key",
}
_OF_KAFKA_PYTHON: Final = {
    "sasl.plain.password": "sasl.password",
    "sasl.plain.username": "sasl.username",
    "ssl.cafile": "ssl.truststore.location",
    "ssl.certfile": "ssl.keystore.location",
    "ssl.keyfile": "ssl.key.location",
    "ssl.password": "ssl.key.password",
}
_WORDS: Final[dict[str, dict[str, str]]] = {
    "acks": {"-1": "all"},
    "auto.offset.reset": {"smallest": "earliest", "beginning": "earliest", "largest": "latest", "end": "latest"},
    "compression.type": dict.fromkeys(("", "inherit", "uncompressed", "producer"), "none"),
    "isolation.level": {},
}
"""The configs whose value is a word in any case, with its other spellings."""
_SAME_AS_UNSET: Final = {
    "connections.max.idle.ms": {"0", "-1"},
    "delivery.timeout.ms": {"0"},
    "enable.ssl.certificate.verification": {"true"},
    "https.ca.location": {"probe"},
    "sasl.oauthbearer.method": {"default", "oidc"},
    "ssl.check.hostname": {"true"},
    "ssl.truststore.location": {"probe"},
}
"""Values that ask for the default, or for no limit of time."""
_COMMON: Final = re.compile(
    r"(key|value)\.(de)?serializer.*|.*\.class(es)?|(schema\.registry|basic\.auth|bearer\.auth|specific\.avro|spring\.json)\..*"
    r"|(auto|batch|broker|client|compression|connections|coordinator|default|delivery|enable|fetch|group|heartbeat|internal|log|max"
    r"|metadata|metrics?|partition|partitioner|queue|queued|receive|reconnect|retry|send|share|socket|statistics|sticky|topic"
    r"|transaction|api\.version)\..+"
    r"|acks|allow\.auto\.create\.topics|buffer\.memory|check\.crcs|compression\.level|debug|exclude\.internal\.topics|isolation\.level"
    r"|linger\.ms|message\.copy\.max\.bytes|partitioner|request\.timeout\.ms|retries|session\.timeout\.ms|transactional\.id"
)


def standard(configs: Mapping[str, str]) -> dict[str, str]:
    """Return the configs with Java's names and values, and without units.

    >>> standard({"request.required.acks": "-1", "linger_ms": "1s", "compression.codec": "GZIP"})
    {'acks': 'all', 'linger.ms': '1000', 'compression.type': 'gzip'}
    """
    found = {}
    for written, text in configs.items():
        name = re.sub(r"[_-]", ".", written.strip().lower())
        name = _OF_LIBRDKAFKA.get(name) or _OF_KAFKA_PYTHON.get(name, name)
        word = text.strip().lower()
        if name in _WORDS:
            found[name] = _WORDS[name].get(word, word)
        elif (name, word) == ("ssl.check.hostname", "false"):
            found["ssl.endpoint.identification.algorithm"] = "none"
        elif word not in _SAME_AS_UNSET.get(name, ()):
            try:
                found[name] = values.config(name, text)
            except ValueError:
                found[name] = text  # only a command that uses this config may refuse it
    return found


def is_common(name: str) -> bool:
    """Whether the name is from a family of configs that the clients of Java, librdkafka or a schema registry have."""
    return _COMMON.fullmatch(name) is not None


def typed(name: str, text: str, kind: type) -> bool | int | float | str:
    """Convert the value of a config for a client library. librdkafka allows fractions of a millisecond."""
    if kind is bool:
        if text.strip().lower() not in {"true", "false", "1", "0"}:
            raise InvalidInput(f"the client config {name}: {text!r} is not true or false")
        return text.strip().lower() in {"true", "1"}
    if kind not in {int, float}:
        return text
    try:
        return int(text) if text.strip().isdecimal() else round(float(text))
    except (ValueError, OverflowError):
        raise InvalidInput(f"the client config {name}: {text!r} is not a number") from None
