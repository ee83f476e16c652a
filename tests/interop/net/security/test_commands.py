"""`--command-config` and `tautolog user`, and clusters whose nodes log in to each other."""

import re
import socket
import subprocess
import sys
import threading

import pytest
import trustme
from click.testing import CliRunner
from cryptography.hazmat.primitives import serialization

from support.forking import Served
from support.served import Program, wait_for
from support.sizes import size
from support.wire.secured import PASSWORD, Issuer
from tautolog.cli.main import tautolog
from tautolog.net.security import tls
from tautolog.net.security.settings import SettingsError

AUTHORIZER = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer"}


@pytest.fixture
def run(tmp_path):
    def command(config, line, stdin="", code=0):
        path = tmp_path / "client.properties"
        path.write_text("".join(f"{name}={value}\n" for name, value in config.items()))
        result = CliRunner().invoke(tautolog, [*line.split(), "--command-config", str(path)], input=stdin)
        assert result.exit_code == code, (result.output, result.exception)
        return result.output

    return command


def test_user_is_added_changed_and_deleted(secured, run):
    admin = secured.client_config("SASL_SSL")
    bob = secured.client_config("SASL_SSL", user="bob", password="a b")
    assert run(admin, "user add bob", "a b\n") == "added user bob\n"
    assert "bob\tSCRAM-SHA-256,SCRAM-SHA-512\n" in run(bob, "user list")
    assert "changed the password" in run(bob, "user add bob --mechanism SCRAM-SHA-512", "new\n")
    assert "it refuses the user bob or its password" in run(bob, "user list", code=1)
    assert run(admin, "user delete bob") == "deleted user bob\n"
    assert "does not exist" in run(admin, "user delete bob", code=1)
    assert "password is empty" in run(admin, "user add bob", code=64)


@pytest.mark.parametrize("mechanism", ["SCRAM-SHA-512", "PLAIN"])
def test_user_with_a_comma_in_its_name_produces_and_consumes(secured, run, mechanism):
    name = f"CN={mechanism},O=Shop=2C"
    run(secured.client_config("SASL_SSL"), f"user add {name}", "word\n")
    user = secured.client_config("SASL_SSL", mechanism, name, "word")
    run(user, f"topic create comma-{mechanism}")
    run(user, f"produce comma-{mechanism}", "apple\n")
    assert run(user, f"consume comma-{mechanism} --group {mechanism} --max 1").endswith("apple\n")


def test_first_user_cannot_lock_everybody_out(broker, run):
    assert "no listener for logins" in run({"bootstrap.servers": broker.bootstrap}, "user add bob", "b\n", code=1)


@pytest.mark.parametrize(
    ("listener", "reason"),
    [("EXPIRED", "certificate has expired"), ("MISNAMED", "not valid for '127.0.0.1'")],
)
def test_failure_of_tls_is_explained(secured, run, listener, reason):
    assert reason in run(secured.client_config(listener), "topic list", code=1)


def test_certificates_without_a_protocol_are_refused(run):
    assert "needs security.protocol" in run({"ssl.truststore.location": "ca.pem"}, "topic list", code=64)


def test_workers_log_in(secured, run, tmp_path):
    run(secured.client_config("SASL_SSL", "OAUTHBEARER"), "topic create work")
    run(secured.client_config("SASL_SSL", "OAUTHBEARER"), "produce work", "x\n")
    (tmp_path / "shop.py").write_text(
        "import pathlib, tautolog.worker\nworker = tautolog.worker.Worker('shop')\n"
        "@worker.on('work')\ndef handle(message): pathlib.Path('handled').touch()\n"
    )
    line = [sys.executable, "-m", "tautolog", "work", "shop:worker", "--scale=2", "--command-config=client.properties"]
    with Program(line, cwd=tmp_path, stdout=subprocess.DEVNULL) as worker:
        wait_for(lambda: (tmp_path / "handled").exists() or worker.poll() is not None)
        worker.terminate()
    assert (tmp_path / "handled").exists()


def of_nodes(protocol, mechanism="PLAIN"):
    return {
        "listener.security.protocol.map": f"CONTROLLER:{protocol}",
        "sasl.mechanism.controller.protocol": mechanism,
        "listener.name.controller.sasl.jaas.config": 'M required username="broker" password="of-nodes";',
        "ssl.client.auth": "required",
        "ssl.principal.mapping.rules": "RULE:^CN=([^,]*).*$/$1/",
    }


def cluster(tmp_path, more):
    settings = {"listeners": "SASL_SSL://127.0.0.1:0", "super.users": "User:admin;User:broker", **AUTHORIZER}
    return Served(tmp_path, Issuer(tmp_path).settings() | settings | more, brokers=3)


@pytest.mark.parametrize(
    "nodes",
    [
        of_nodes("SASL_SSL", "SCRAM-SHA-512"),
        *size([], [{}, of_nodes("SSL"), of_nodes("SASL_PLAINTEXT")]),
    ],
)
def test_nodes_log_in_and_forward_the_user_of_a_client(tmp_path, run, nodes):
    def login(user, password):
        return {
            "bootstrap.servers": brokers.bootstrap,
            "security.protocol": "SASL_SSL",
            "ssl.truststore.type": "PEM",
            "ssl.truststore.location": tmp_path / "ca",
            "sasl.mechanism": "SCRAM-SHA-512",
            "sasl.jaas.config": f'ScramLoginModule required \\\n  username="{user}" password="{password}";',
        }

    with cluster(tmp_path, nodes) as brokers:
        admin = login("admin", PASSWORD)
        run(admin, "user add eve", "e\n")
        run(admin, "topic create orders --config min.insync.replicas=3")
        assert run(admin, "produce orders", "x\n") == "produced 1 record to orders\n"
        assert "TOPIC_AUTHORIZATION_FAILED" in run(login("eve", "e"), "topic create other", code=1)
        assert "CLUSTER_AUTHORIZATION_FAILED" in run(login("eve", "e"), "user list", code=1)
        assert "principal=User:eve" in brokers.log_text()
        assert (brokers.data / "1" / "node.toml").stat().st_mode & 0o077 == 0


@pytest.mark.parametrize(
    ("name", "value", "reason"),
    [
        ("ssl.keystore.location", "{}/misnamed", "IP address mismatch"),
        ("sasl.jaas.config", 'M required username="n" password="a" user_n="b";', "refuses the user n or its password"),
    ],
)
def test_node_says_why_it_cannot_connect(tmp_path, name, value, reason):
    brokers = cluster(tmp_path, of_nodes("SASL_SSL") | {f"listener.name.controller.{name}": value.format(tmp_path)})
    brokers.launch()
    try:
        wait_for(lambda: re.search(f"cannot connect to the node at .*{reason}", brokers.log_text()))
    finally:
        brokers.stop()


@pytest.mark.parametrize("protocol", ["PLAINTEXT", "SSL"])
def test_limit_of_connections_is_named_as_a_possible_reason(serve, run, monkeypatch, protocol):
    monkeypatch.setattr("tautolog.client.cluster.ANSWER_SECONDS", 1)
    broker = serve({"max.connections.per.ip.overrides": "127.0.0.1:0"})
    config = {"bootstrap.servers": broker.bootstrap, "security.protocol": protocol}
    assert "connection limit" in run(config, "topic list", code=1)


@pytest.mark.parametrize("protocol", ["PLAINTEXT", "SSL"])
def test_orderly_end_of_a_connection_has_the_same_message_as_a_reset(run, protocol):
    def read_and_close():
        with listener.accept()[0] as connection:
            connection.recv(65536)

    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=read_and_close, daemon=True).start()
        config = {"bootstrap.servers": f"127.0.0.1:{listener.getsockname()[1]}", "security.protocol": protocol}
        assert "closed the connection" in run(config, "topic list", code=1)


@pytest.mark.parametrize("encoding", ["ascii", "utf-8-sig", "utf-16"])
def test_key_with_traditional_encryption(tmp_path, encoding):
    issued = trustme.CA().issue_cert("127.0.0.1")
    key = serialization.load_pem_private_key(issued.private_key_pem.bytes(), None).private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.TraditionalOpenSSL,
        serialization.BestAvailableEncryption(b"secret"),
    )
    (tmp_path / "key").write_text(key.decode(), encoding, newline="\r\n")
    (tmp_path / "chain").write_text(issued.cert_chain_pems[0].bytes().decode(), encoding)
    settings = {"ssl.key.location": f"{tmp_path}/key", "ssl.keystore.location": f"{tmp_path}/chain"}
    assert tls.server_context(tls.keystore(settings | {"ssl.key.password": "secret"}))
    with pytest.raises(SettingsError, match="password is wrong"):
        tls.server_context(settings)
