"""The commands' own connections: through a proxy, across a restart, and beside an old kafka-python."""

import re
import select
import socket
import subprocess
import sys
import threading
from contextlib import suppress
from types import SimpleNamespace

import lz4.frame
import pytest
from click.testing import CliRunner

from support.wire.raw_client import RawClient
from tautolog.cli.main import tautolog
from tautolog.client.cluster import Cluster
from tautolog.client.connection import receive
from tautolog.client.link import connect
from tautolog.client.reading.fetching import TopicReader
from tautolog.protocol.records.batch import HEADER_SIZE, parse
from tautolog.protocol.records.codecs import Codec


@pytest.mark.parametrize("library", [SimpleNamespace(__version__="2.2.15"), None])
def test_command_that_needs_a_newer_kafka_python_says_so(broker, monkeypatch, tmp_path, library):
    monkeypatch.setitem(sys.modules, "kafka", library)
    monkeypatch.chdir(tmp_path)
    runner = CliRunner(env={"TAUTOLOG_BOOTSTRAP": broker.bootstrap})
    topic = tmp_path.name
    for line in (
        "cluster",
        "features",
        "quota list",
        "user list",
        "group list",
        "topic list",
        *(f"{one} {topic}" for one in ("topic create", "consume", "dead-letters list")),
        f"backup {topic} saved.gz",
        f"produce {topic}",
        f"restore saved.gz --topic {topic}-2",
    ):
        assert runner.invoke(tautolog, line).exit_code == 0, line
    needing = f"consume {topic} --group a,record,demo"
    for line in (*needing.split(","), "experiment burst --tcp"):
        result = runner.invoke(tautolog, line)
        assert (result.exit_code, result.output.count("\n")) == (64, 1), (line, result.exception)
        assert "needs kafka-python 3" in result.output


def test_lz4_works_without_its_package(broker, tmp_path):
    program = f"""
import sys
sys.modules["lz4"] = None
from tautolog.client.cluster import Cluster
with Cluster("{broker.bootstrap}", {{}}).producer(compression_type="lz4") as producer:
    producer.send("{tmp_path.name}", sys.stdin.buffer.read())
"""
    value = b"a" * 200_000  # more than one block
    subprocess.run([sys.executable, "-c", program], input=value, check=True)
    with RawClient(broker.address) as client:
        stored = bytes(client.fetch(tmp_path.name, 0).records)
    assert parse(stored).compression == Codec.lz4
    assert lz4.frame.get_frame_info(stored[HEADER_SIZE:])["block_linked"] is False
    assert value in lz4.frame.decompress(stored[HEADER_SIZE:])


@pytest.mark.parametrize(
    ("line", "unused"),
    [
        ("topic list", ["linger.ms", "reconnect.backoff.ms", "session.timeout.ms"]),
        ("produce tuned", ["reconnect.backoff.ms", "session.timeout.ms"]),
    ],
)
def test_config_that_no_client_of_a_command_has_used_is_named(broker, line, unused):
    names = "linger.ms", "reconnect.backoff.ms", "session.timeout.ms", "retry.backoff.ms", "request.timeout.ms"
    options = "".join(f" -X {name}=5000.5" for name in names)
    result = CliRunner().invoke(tautolog, f"{line} --bootstrap {broker.bootstrap}{options}")
    assert (result.exit_code, re.findall(r"does not use (\S+)", result.stderr)) == (0, unused), result.output


@pytest.mark.parametrize("scheme", ["http", "socks5", "socks5h"])
def test_proxy_is_used(broker, scheme):
    port = broker.address[1]
    address = b"\x03\x09127.0.0.1" if scheme == "socks5h" else b"\x01\x7f\0\0\x01"
    talk = [
        (b"\x05\x01\x02", b"\x05\x02"),
        (b"\x01\x01u\x01p", b"\x01\0"),
        (b"\x05\x01\0" + address + port.to_bytes(2), b"\x05\0\0\x01" + bytes(6)),
    ]
    if scheme == "http":
        head = f"CONNECT {broker.bootstrap} HTTP/1.1\r\nHost: {broker.bootstrap}\r\nProxy-Authorization: Basic dTpw\r\n\r\n"
        talk = [(head.encode(), b"HTTP/1.1 200 OK\r\n\r\n")]
    heard = []

    def forward():
        for _ in range(2):  # one connection finds a broker that answers, and the next one is used
            with listener.accept()[0] as client, socket.create_connection(broker.address) as server:
                for expected, answer in talk:
                    heard.append(receive(client, len(expected)))
                    client.sendall(answer)
                with suppress(ConnectionError):
                    while data := (ready := select.select([client, server], [], [])[0][0]).recv(65536):
                        (server if ready is client else client).sendall(data)

    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=forward, daemon=True).start()
        proxy = f"proxy.url={scheme}://u:p@127.0.0.1:{listener.getsockname()[1]}"
        result = CliRunner().invoke(tautolog, ["quota", "list", "--bootstrap", broker.bootstrap, "-X", proxy])
    assert (result.exit_code, heard) == (0, 2 * [expected for expected, _ in talk]), result.output


def test_read_continues_after_a_restart_of_the_broker(serve):
    broker = serve()
    with RawClient(broker.address) as client:
        client.create("orders")
        client.produce("orders", [b"first"])
    with connect(Cluster(broker.bootstrap, {})) as link:
        found = TopicReader(link, "orders", {0: 2}, committed=False, unreadable=pytest.fail).read({0: 0})
        assert next(found).value == b"first"
        broker.stop()
        with RawClient(broker.restart().address) as client:
            client.produce("orders", [b"second"])
        assert [record.value for record in found] == [b"second"]
