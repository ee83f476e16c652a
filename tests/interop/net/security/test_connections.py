"""TLS and logins of single connections: large data, renewal, expiry, secrets and hostile peers."""

import contextlib
import os
import random
import resource
import socket
import time
from pathlib import Path

import pytest

from support.served import TIMEOUT_S, wait_for
from support.wire.logins import CLOSED, LoginClient, alter_users, ports_in, upsertion
from support.wire.raw_client import FETCH, PRODUCE, batch, fetch_request, produce_request
from support.wire.secured import PASSWORD
from tautolog.net.security.connections import LOGIN_FRAME_BYTES, MOST_LOGINS
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.api_versions import ApiVersionsRequest
from tautolog.protocol.messages.describe_configs import DescribeConfigsRequest, DescribeConfigsResource
from tautolog.protocol.messages.sasl_authenticate import SaslAuthenticateRequest
from tautolog.sim import requests

FAILED = ErrorCode.SASL_AUTHENTICATION_FAILED


def configure(admin, name, value, error=0):
    body = requests.alter_configs("1", {name: value}, 4)
    assert admin.ask(44, 1, body).responses[0].error_code == error


def test_large_records_reach_a_slow_reader_through_tls(secured, tmp_path):
    value = random.Random(1).randbytes(900_000)
    with secured.admin() as client:
        client.create(tmp_path.name)
        assert client.produce(tmp_path.name, [value]) == (0, 0)
        for sent in [client.send(FETCH, 11, fetch_request(tmp_path.name, 0)) for _ in range(20)]:
            assert value in bytes(client.receive(sent).responses[0].partitions[0].records)


@pytest.mark.quick
def test_batch_above_the_limit_of_its_fetch_arrives_whole_before_the_end_of_tls(secured, tmp_path):
    value = random.Random(1).randbytes(9_000_000)
    with secured.admin() as client:
        client.ask(19, 7, requests.create_topic(tmp_path.name, 1, {"max.message.bytes": "10000000"}))
        assert client.produce(tmp_path.name, [value]) == (0, 0)
        client.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 17)
        fetches = [client.send(FETCH, 11, requests.fetch(tmp_path.name, limit=1000)) for _ in range(2)]
        socket.socket.shutdown(client.socket, socket.SHUT_WR)
        for sent in fetches:
            assert value in bytes(client.receive(sent).responses[0].partitions[0].records)


@pytest.mark.quick
def test_requests_just_before_the_end_of_tls_are_served(secured, tmp_path):
    with secured.admin() as client, secured.admin() as other:
        client.create(tmp_path.name)
        client.socket.sendall(client.frame(PRODUCE, 9, produce_request(tmp_path.name, batch([b"x"]), acks=0)) * 300)
        client.socket.unwrap()
        assert other.end_offset(tmp_path.name) == 300


def test_client_that_has_closed_its_side_gets_an_answer_that_waits(secured, tmp_path):
    with secured.admin() as client:
        client.create(tmp_path.name)
        sent = client.send(FETCH, 11, requests.fetch(tmp_path.name, 0, min_bytes=1, max_wait_ms=200))
        socket.socket.shutdown(client.socket, socket.SHUT_WR)  # that of TLS would also end the decryption
        assert client.receive(sent).responses[0].partitions[0].error_code == 0


def test_certificate_is_renewed_without_a_restart(secured):
    def serial():
        with secured.connect("RENEWED") as client:
            return client.socket.getpeercert()["serialNumber"]

    with secured.connect("RENEWED") as old:
        old.log_in("admin", PASSWORD)
        first = serial()
        with secured.logging("it keeps its old configuration"):
            Path(secured.issuer["renewed"]).write_text("half of a file")
            assert serial() == first
        secured.issuer.certify("renewed")
        second = serial()
        configure(old, "listener.name.renewed.ssl.keystore.location", secured.issuer["broker"])
        assert len({first, second, serial()}) == 3
        configure(old, "listener.name.renewed.ssl.keystore.location", None)
        assert serial() == second


@pytest.mark.parametrize(
    ("name", "value", "error"),
    [
        (".ssl.client.auth", "x", 0),
        ("ssl.client.auth", "none\1", 0),
        ("ssl.keystore.location", "a\0b", ErrorCode.INVALID_REQUEST),
        ("ssl.truststore.location", "missing.pem", ErrorCode.INVALID_REQUEST),
        ("sasl.jaas.config", "x", ErrorCode.INVALID_REQUEST),
    ],
)
def test_unusable_change_of_a_config_keeps_the_listener_open(secured, name, value, error):
    with secured.admin() as admin:
        configure(admin, f"listener.name.renewed.{name}", value, error)
        with secured.connect("RENEWED") as client:
            assert client.log_in("admin", PASSWORD).error_code == 0
        configure(admin, f"listener.name.renewed.{name}", None)


def test_damaged_tls_ends_only_its_connection(secured):
    chance = random.Random(1)
    for number in range(30):
        with secured.admin() if number % 2 else LoginClient(secured.ports["SASL_SSL"]) as client:
            if number % 2:
                client.send(18, 0, ApiVersionsRequest())
            os.write(client.socket.fileno(), bytes([20 + number % 5, 3, 3, 0, 40]) + chance.randbytes(40))
    with secured.admin() as client:
        assert client.is_served()


def test_expired_login_ends_the_connection(secured):
    with secured.connect("BRIEF") as client, secured.logging("the login has expired"):
        assert client.log_in("admin", PASSWORD, "PLAIN").session_lifetime_ms == 1
        wait_for(lambda: not client.is_served())


def test_login_lasts_as_long_as_its_token_and_keeps_its_user(secured):
    def log_in(**claims):
        client.handshake("OAUTHBEARER")
        return client.authenticate(f"n,,\x01auth=Bearer {secured.issuer.token(**claims)}\x01\x01".encode())

    with secured.connect() as client, secured.logging('user=bob reason="a connection cannot change its user"'):
        assert 0 < log_in(exp=int(time.time()) + 600).session_lifetime_ms <= 600_000
        assert log_in().session_lifetime_ms > 600_000
        assert client.is_served()
        assert log_in(sub="bob").error_code == FAILED
        assert not client.is_served()
    for name in ("ANONYMOUS", "a\nb", "\ud800"):
        with secured.connect() as client:
            assert log_in(sub=name).error_code == FAILED


@pytest.mark.quick("claims1")
@pytest.mark.parametrize("claims", [{"sub": None}, {"sub": ""}, {"aud": "other"}])
def test_refused_token_gets_the_error_challenge(secured, claims):
    with secured.connect() as client:
        client.handshake("OAUTHBEARER")
        challenge = client.authenticate(f"n,,\x01auth=Bearer {secured.issuer.token(**claims)}\x01\x01".encode())
        assert (challenge.error_code, challenge.auth_bytes) == (0, b'{"status":"invalid_token"}')
        assert client.authenticate(b"\x01").error_code == FAILED
        assert not client.is_served()


def test_waiting_fetch_ends_with_its_login(secured, tmp_path):
    with secured.admin() as admin, secured.connect() as client:
        admin.create(tmp_path.name)
        client.handshake("OAUTHBEARER")
        token = secured.issuer.token(exp=int(time.time()))
        assert client.authenticate(f"n,,\x01auth=Bearer {token}\x01\x01".encode()).session_lifetime_ms == 1000
        with pytest.raises(CLOSED):
            client.ask(FETCH, 11, fetch_request(tmp_path.name, 0, wait_ms=20_000))


def test_negative_idle_time_means_no_limit(serve):
    broker = serve({"connections.max.idle.ms": "-1"})
    with LoginClient(broker.port) as client:
        client.socket.settimeout(0.2)
        with pytest.raises(TimeoutError):
            client.exactly(1)


@pytest.mark.quick
def test_deleted_user_cannot_log_in_again(secured):
    with secured.admin() as admin, secured.connect("BRIEF") as client:
        alter_users(admin, upsertion("a,b=c"))
        assert client.log_in("a,b=c", "secret").error_code == 0
        alter_users(admin, ("a,b=c", 1))
        assert client.log_in("a,b=c", "secret").error_code == FAILED


@pytest.mark.quick
def test_requests_behind_a_wrong_password_are_not_served(secured):
    with secured.connect() as client:
        client.handshake("PLAIN")
        tokens = (f"\0admin\0{password}".encode() for password in ("wrong", PASSWORD))
        client.socket.sendall(b"".join(client.frame(36, 2, SaslAuthenticateRequest(token)) for token in tokens))
        assert client.receive((36, 2, 2)).error_code == FAILED
        with pytest.raises(CLOSED):
            client.exactly(1)


@pytest.mark.quick
def test_secrets_are_not_described(secured):
    with secured.admin() as admin:
        configure(admin, "listener.name.brief.scram-sha-512.sasl.jaas.config", f'M required password="{PASSWORD}";')
        shown = repr(admin.ask(32, 4, DescribeConfigsRequest([DescribeConfigsResource(4, "1", None)], True, True)))
    assert "scram-sha-512.sasl.jaas.config" in shown
    assert PASSWORD not in shown


def test_peer_can_send_little_before_its_login(secured):
    with secured.connect() as client:
        client.socket.sendall((LOGIN_FRAME_BYTES + 1).to_bytes(4))
        with pytest.raises(CLOSED):
            client.exactly(1)
    assert str(LOGIN_FRAME_BYTES) in secured.log_text().replace(",", "")
    with secured.connect() as client, pytest.raises(CLOSED):
        [client.ask(18, 0, ApiVersionsRequest()) for _ in range(5)]


def test_first_user_ends_anonymous_connections_and_survives_a_crash(serve):
    listeners = "SASL_PLAINTEXT://127.0.0.1:0,PLAINTEXT://127.0.0.1:0"
    broker = serve({"listeners": listeners, "sasl.enabled.mechanisms": "SCRAM-SHA-256"})
    with LoginClient(ports_in(broker.log_text())["PLAINTEXT"]) as client:
        with contextlib.suppress(*CLOSED):
            alter_users(client, upsertion("ann"))
        wait_for(lambda: not client.is_served())
    broker.kill()
    with LoginClient(broker.restart().port) as client:
        assert client.log_in("ann", "secret").error_code == 0


def test_slow_clients_use_little_memory_and_are_closed(secured):
    """On one listener 500 clients send almost a whole frame, and 500 never read. On another one, too many are silent."""
    resource.setrlimit(resource.RLIMIT_NOFILE, (4096, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))
    with contextlib.ExitStack() as stack, secured.logging("no login within"), secured.logging("this is the oldest"):
        admin = stack.enter_context(secured.admin())
        admin.create("slow")
        admin.produce("slow", [bytes(50_000)])
        for _ in range(500):
            reader = stack.enter_context(secured.connect("SSL", "ann"))
            reader.socket.sendall(reader.frame(FETCH, 11, fetch_request("slow", 0)) * 100)
        for _ in range(500):
            slow = stack.enter_context(secured.connect())
            slow.socket.sendall(LOGIN_FRAME_BYTES.to_bytes(4) + bytes(LOGIN_FRAME_BYTES - 1))
        for _ in range(MOST_LOGINS + 1):
            stack.enter_context(socket.create_connection(("127.0.0.1", secured.ports["RENEWED"]), TIMEOUT_S))
        with secured.connect("RENEWED") as client:
            assert client.log_in("admin", PASSWORD).error_code == 0
            assert client.end_offset("slow") > 0
        print(f"resident: {secured.resident_mb():.0f} MB")  # noqa: T201  # shown with -s
        assert secured.resident_mb() < 300
        assert slow.socket.recv(1) == b""
