"""The tokens of commands and workers: from an endpoint, a file or a function, with extensions, and in any process."""

import asyncio
import json
import subprocess
import sys
import threading
import time
from contextlib import closing
from datetime import UTC, datetime
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest
import uvloop
from click.testing import CliRunner

from support.served import TIMEOUT_S
from support.wire.other_broker import OtherBroker
from tautolog.cli.main import tautolog
from tautolog.client import configs as client_config
from tautolog.client.cluster import Cluster
from tautolog.client.errors import InvalidInput
from tautolog.net.security.token_source import EXTENSIONS, TOKEN_FUNCTION, TOKEN_URL
from tautolog.protocol.messages.api_keys import SASL_AUTHENTICATE
from tautolog.protocol.scram import LoginError
from tautolog.worker import OAuthToken, Worker


class Endpoint(BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.server.requests += 1
        if self.server.response is None:
            self.wfile.write(b"HTTP/1.0 503 Unavailable\r\n\r\n")
        else:
            self.wfile.write(b"HTTP/1.0 200 OK\r\n\r\n" + json.dumps(self.server.response).encode())


@pytest.fixture
def endpoint(secured):
    with HTTPServer(("127.0.0.1", 0), Endpoint) as server:
        server.requests, server.response = 0, {"access_token": secured.issuer.token(), "expires_in": 3600}
        server.config = secured.client_config("SASL_PLAINTEXT", "OAUTHBEARER")
        server.config[TOKEN_URL] = f"http://127.0.0.1:{server.server_port}"
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield server
        server.shutdown()


@pytest.fixture
def proxy(secured):
    """It notes each login."""
    with OtherBroker(f"127.0.0.1:{secured.ports['SASL_PLAINTEXT']}") as proxy:
        proxy.logins = []
        proxy.on_request = lambda key, body: key == SASL_AUTHENTICATE and proxy.logins.append(bytes(body.auth_bytes))
        proxy.config = secured.client_config("SASL_PLAINTEXT", "OAUTHBEARER") | {"bootstrap.servers": proxy.bootstrap}
        yield proxy


def worker_with(config):
    security, others = client_config.split(config)
    return Worker("web", bootstrap=others["bootstrap.servers"], kafka=client_config.for_aiokafka(security))


def log_in(cluster):
    with closing(cluster.connection(cluster.addresses[0], 60_000)):
        pass


@pytest.mark.parametrize("expires_in", [3600, "3600", None, "soon", 0, 1e300])
def test_one_token_of_an_endpoint_serves_all_event_loops(endpoint, expires_in):
    """Without a usable `expires_in`, the claim `exp` has the expiry."""
    endpoint.response["expires_in"] = expires_in
    worker = worker_with(endpoint.config)
    endpoint.response = None

    async def send():
        await worker.send("tokens", "order")

    asyncio.run(send())
    uvloop.run(send())
    assert endpoint.requests == 1


def test_command_keeps_its_token_and_replaces_a_refused_one(secured, endpoint):
    endpoint.response["access_token"] = "revoked"
    cluster = Cluster(endpoint.config.pop("bootstrap.servers"), endpoint.config)
    with pytest.raises(LoginError, match="refuses the token"):
        log_in(cluster)
    assert endpoint.requests == 2
    endpoint.response["access_token"] = secured.issuer.token()
    for _ in range(3):
        log_in(cluster)
    assert endpoint.requests == 3


def test_command_renews_its_token_and_uses_the_old_one_if_that_fails(endpoint, monkeypatch):
    cluster, now = Cluster(endpoint.config.pop("bootstrap.servers"), endpoint.config), time.time
    endpoint.response = None
    monkeypatch.setattr(time, "time", lambda: now() + 3000)
    log_in(cluster)
    log_in(cluster)
    assert endpoint.requests == 2


@pytest.mark.quick
def test_rotated_file_is_read_for_the_next_connection_and_may_be_missing(secured, proxy, tmp_path):
    file, last = tmp_path / "token", secured.issuer.token(sub="bob")
    file.write_text(secured.issuer.token())
    worker = worker_with(proxy.config | {TOKEN_URL: f"file:{file}"})

    async def send():
        await worker.send("tokens", "order")

    asyncio.run(send())
    for change in (lambda: file.write_text(last), lambda: file.write_text(""), file.unlink):
        change()
        proxy.logins.clear()
        asyncio.run(send())
        assert set(proxy.logins) == {f"n,,\1auth=Bearer {last}\1\1".encode()}


def test_tls_checks_the_name_of_the_host_with_uvloop(secured):
    async def run(host):
        config = secured.client_config("SASL_SSL", "OAUTHBEARER")
        worker = worker_with(config | {"bootstrap.servers": f"{host}:{secured.ports['SASL_SSL']}"})
        worker.store = "memory:"
        worker.on("tokens")(lambda _: None)
        await worker.run(lambda _: worker.stop())

    uvloop.run(run("127.0.0.1"))
    with pytest.raises(Exception, match="not valid for 'localhost'"):
        uvloop.run(run("localhost"))


WITHOUT_ZONE = datetime(2030, 1, 1)  # noqa: DTZ001  # that is the error
FORMS = {
    "java": {"sasl.jaas.config": "M required extension_logicalCluster='lkc-1' extension_identityPoolId=\"a,b\";"},
    "librdkafka": {EXTENSIONS: r"logicalCluster=lkc-1,identityPoolId=a\,b"},
    "function": {EXTENSIONS: "logicalCluster=lkc-1,identityPoolId=old", TOKEN_URL: "", TOKEN_FUNCTION: "pools:token"},
}


@pytest.mark.parametrize("form", FORMS)
def test_commands_and_workers_send_the_extensions(secured, proxy, tmp_path, monkeypatch, form):
    monkeypatch.syspath_prepend(tmp_path)
    (tmp_path / "pools.py").write_text(
        "from tautolog.worker import OAuthToken\n"
        f"token = lambda: OAuthToken({secured.issuer.token()!r}, extensions={{'identityPoolId': 'a,b'}})\n"
    )
    config = proxy.config | FORMS[form]
    path = tmp_path / "client.properties"
    path.write_text("".join(f"{name}={value}\n" for name, value in config.items()).replace("\\", "\\\\"))
    for line in (f"topic create pools-{form}", f"produce pools-{form}"):
        result = CliRunner().invoke(tautolog, [*line.split(), "--command-config", str(path)], input="order\n")
        assert result.exit_code == 0, result.output
    worker = worker_with(config)
    worker.store, worker.guarantee = "memory:", "transactional"
    worker.on(f"pools-{form}")(lambda _: worker.stop())
    worker.group = f"pools-{form}"
    asyncio.run(worker.run())
    assert {login.split(b"\1", 2)[2] for login in proxy.logins} == {b"logicalCluster=lkc-1\1identityPoolId=a,b\1\1"}


@pytest.mark.parametrize(
    ("name", "value", "sentence"),
    [
        (EXTENSIONS, "logicalCluster", "write NAME=VALUE"),
        (EXTENSIONS, "logicalCluster=", "printable"),
        (EXTENSIONS, "a=b\1auth=c", "printable"),
        (EXTENSIONS, "auth=Bearer x", "cannot be the name"),
        ("sasl.jaas.config", "M required extension_logical_cluster=a;", "sasl.jaas.config: 'logical_cluster' cannot"),
    ],
)
def test_invalid_extension_is_refused(secured, name, value, sentence):
    with pytest.raises(InvalidInput, match=sentence):
        client_config.split(secured.client_config("SASL_PLAINTEXT", "OAUTHBEARER") | {name: value})


@pytest.mark.parametrize("expires_at", [3600, 1_900_000_000_000, float("nan"), "soon", WITHOUT_ZONE])
def test_expiry_in_another_unit_is_refused(expires_at):
    with pytest.raises(ValueError, match="give seconds since 1970"):
        OAuthToken("secret", expires_at=expires_at)


def test_token_takes_a_datetime_and_hides_its_value():
    token = OAuthToken("secret", expires_at=datetime(2030, 1, 1, tzinfo=UTC))
    assert token.expires_at == 1_893_456_000
    assert "secret" not in repr(token)


HEAD = """
import asyncio, os, sys, threading, time
from tautolog.common import oauth
from tautolog.worker import OAuthToken, Worker
oauth.RENEW_AFTER, calls = 0, []
def token():
    calls.append(1)
    if len(calls) > 1:
        time.sleep(1000)
    return OAuthToken(sys.argv[2], expires_at=time.time() + 3600)
login = {"security_protocol": "SASL_PLAINTEXT", "sasl_mechanism": "OAUTHBEARER", "sasl_oauth_token_provider": token}
worker = Worker("web", bootstrap=sys.argv[1], kafka=login)
worker.send("tokens", "first")
while len(calls) < 2:
    time.sleep(0.01)
"""
SCRIPTS = {
    "another loop": HEAD + "async def main():\n    await worker.send('tokens', 'second')\nasyncio.run(main())",
    "fork": HEAD + "if os.fork():\n    sys.exit(os.wait()[1])\nworker.send('tokens', 'second')",
    "gevent": "from gevent import monkey; monkey.patch_all()" + HEAD + "worker.send('tokens', 'second')",
}


@pytest.mark.parametrize("name", SCRIPTS)
def test_script_sends_and_ends_while_its_token_function_hangs(secured, name):
    arguments = [f"localhost:{secured.ports['SASL_PLAINTEXT']}", secured.issuer.token()]
    command = [sys.executable, "-W", "ignore::DeprecationWarning", "-c", SCRIPTS[name], *arguments]
    ended = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    assert ended.returncode == 0, ended.stderr
    assert "Traceback" not in ended.stderr
