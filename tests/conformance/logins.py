"""Conversations about SASL and users. They need a broker with `settings`, so they are separate from the others.

`python -m conformance.logins` (in `tests/`) records the answers of a new Apache Kafka.
"""

from __future__ import annotations

import tempfile
from pathlib import Path
from typing import Any

from conformance import runner
from support.served import wait_for
from support.wire.logins import CLOSED, LoginClient, alter_users, upsertion
from tautolog.experiments.systems.kafka import ApacheKafka
from tautolog.local.ports import free_port
from tautolog.protocol.messages.api_versions import ApiVersionsRequest
from tautolog.protocol.messages.describe_configs import DescribeConfigsRequest, DescribeConfigsResource
from tautolog.protocol.messages.describe_user_scram_credentials import DescribeUserScramCredentialsRequest, UserName

PLAIN = 'org.apache.kafka.common.security.plain.PlainLoginModule required user_ann="a" user_bob="b";'
SCRAM = "org.apache.kafka.common.security.scram.ScramLoginModule required;"
NAMES = ("PLAINTEXT", "LASTING", "EXPIRING")
ANN = b"\0ann\0a"

LOGINS: dict[str, tuple[str, list[Any]]] = {
    "no SASL on this listener": ("PLAINTEXT", ["PLAIN", ANN, "metadata"]),
    "a request before the login": ("LASTING", ["versions", "metadata"]),
    "a token before the handshake": ("LASTING", [ANN, "metadata"]),
    "an unknown mechanism": ("LASTING", ["GSSAPI", "PLAIN"]),
    "two handshakes": ("LASTING", ["PLAIN", "PLAIN", ANN]),
    "versions after the handshake": ("LASTING", ["PLAIN", "versions", ANN]),
    "versions during the exchange": ("EXPIRING", ["PLAIN", ANN, "PLAIN", "versions", ANN]),
    "a login": ("LASTING", ["versions", "PLAIN", ANN, "metadata", "versions"]),
    "a wrong password": ("LASTING", ["PLAIN", b"\0ann\0b", ANN]),
    "an unknown user": ("LASTING", ["PLAIN", b"\0eve\0a", "metadata"]),
    "an empty password": ("LASTING", ["PLAIN", b"\0ann\0", "metadata"]),
    "an empty token": ("LASTING", ["PLAIN", b"", "metadata"]),
    "the own authorization id": ("LASTING", ["PLAIN", b"ann\0ann\0a", "metadata"]),
    "another authorization id": ("LASTING", ["PLAIN", b"bob\0ann\0a", "metadata"]),
    "an unknown user of SCRAM": ("LASTING", ["SCRAM-SHA-256", b"n,,n=eve,r=abc", "metadata"]),
    "invalid SCRAM": ("LASTING", ["SCRAM-SHA-256", b"hello", "metadata"]),
    "a token after the login": ("LASTING", ["PLAIN", ANN, ANN, "metadata"]),
    "again without expiry": ("LASTING", ["PLAIN", ANN, "PLAIN", ANN, "metadata"]),
    "again": ("EXPIRING", ["PLAIN", ANN, "PLAIN", ANN, "metadata"]),
    "again as another user": ("EXPIRING", ["PLAIN", ANN, "PLAIN", b"\0bob\0b", "metadata"]),
    "again with a wrong password": ("EXPIRING", ["PLAIN", ANN, "PLAIN", b"\0ann\0b", "metadata"]),
    "again with another mechanism": ("EXPIRING", ["PLAIN", ANN, "SCRAM-SHA-256", b"n,,n=ann,r=abc", "metadata"]),
    "version 0": ("LASTING", [("PLAIN", ANN), "metadata"]),
    "version 0 with a wrong password": ("LASTING", [("PLAIN", b"\0ann\0b"), "metadata"]),
}
"""The listener and the steps of each conversation. A step is a request, a mechanism, a token, or both in version 0."""


def settings(ports: dict[str, int]) -> dict[str, str]:
    """The configs of a broker with these listeners."""
    found = {
        "listeners": ",".join(f"{name}://127.0.0.1:{port}" for name, port in ports.items()),
        "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,LASTING:SASL_PLAINTEXT,EXPIRING:SASL_PLAINTEXT",
        "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256",
        "connection.failed.authentication.delay.ms": "0",
        "listener.name.expiring.plain.connections.max.reauth.ms": "3600000",
    }
    for name in ("lasting", "expiring"):
        found[f"listener.name.{name}.plain.sasl.jaas.config"] = PLAIN
        found[f"listener.name.{name}.scram-sha-256.sasl.jaas.config"] = SCRAM
    return found


def run(ports: dict[str, int]) -> list[Any]:
    """Run all conversations, and return their notes."""
    notes = []
    for name, (listener, steps) in LOGINS.items():
        with LoginClient(ports[listener]) as client:
            notes.append({name: [_step(client, step) for step in steps]})
    with LoginClient(ports["PLAINTEXT"]) as client:
        return [*notes, *_users(client), {"configs": _configs(client)}]


def _step(client: LoginClient, step: Any) -> Any:
    try:
        if step == "metadata":
            return client.is_served() or "closed"
        if step == "versions":
            return client.ask(18, 0, ApiVersionsRequest()).error_code
        if isinstance(step, str):
            answer = client.handshake(step)
            return [answer.error_code, sorted(answer.mechanisms)]
        if isinstance(step, bytes):
            answer = client.authenticate(step)
            return [answer.error_code, answer.session_lifetime_ms]
        client.handshake(step[0], version=0)
        client.socket.sendall(len(step[1]).to_bytes(4) + step[1])
        return client.exactly(4).hex()
    except CLOSED:
        return "closed"


def _users(client: LoginClient) -> list[Any]:
    def describe(*names: str) -> list[Any]:
        answer = client.ask(50, 0, DescribeUserScramCredentialsRequest([UserName(name) for name in names]))
        return sorted(
            [one.user, one.error_code, sorted([info.mechanism, info.iterations] for info in one.credential_infos)]
            for one in answer.results
        )

    changes = {
        "added": [upsertion("cat"), upsertion("dan", mechanism=2, iterations=16_384)],
        "a second mechanism": [upsertion("cat", mechanism=2)],
        "two mechanisms at once": [upsertion("eve"), upsertion("eve", mechanism=2)],
        "added and deleted": [upsertion("cat"), ("cat", 2)],
        "two deletions": [("cat", 1), ("cat", 2)],
        "iterations": [upsertion("few", iterations=4095), upsertion("many", iterations=16_385)],
        "no name": [upsertion("")],
        "no name to delete": [("", 1)],
        "unknown mechanisms": [upsertion("zero", mechanism=0), upsertion("nine", mechanism=9), ("cat", 9)],
        "nothing to delete": [("eve", 1), ("dan", 1)],
        "deleted": [("dan", 2), upsertion("last")],
    }
    notes = [{"no users": describe()}, *({name: alter_users(client, *one)} for name, one in changes.items())]
    wait_for(lambda: describe("last")[0][1] == 0)
    return [*notes, {"all": describe()}, {"some": describe("cat", "dan", "last", "last")}]


def _configs(client: LoginClient) -> list[Any]:
    answer = client.ask(32, 4, DescribeConfigsRequest([DescribeConfigsResource(4, "1", None)], True))
    return sorted(
        [one.name, one.value, one.is_sensitive] for one in answer.results[0].configs if one.name.endswith("jaas.config")
    )


def run_with_kafka(folder: Path) -> list[Any]:
    """Start Apache Kafka with the listeners of `settings`, and `run` the conversations."""
    runner.need_kafka()
    kafka = ApacheKafka(folder)
    ports = dict(zip(NAMES, (kafka.port, free_port(), free_port()), strict=True))
    kafka.settings = settings(ports | {"CONTROLLER": kafka.controller_port})
    with kafka:
        return run(ports)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        runner.record("logins", run_with_kafka(Path(temporary)))
