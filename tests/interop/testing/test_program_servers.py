"""Which servers a program is seen to use, and proxies at fixed ports."""

import socket
import sys
import time
from contextlib import ExitStack

import pytest

from support.served import wait_for
from tautolog.local.ports import free_port
from tautolog.local.proxy import HEADER, Proxy
from tautolog.protocol.messages import api_keys
from tautolog.testing.application.setup.service import Service

pytestmark = [
    pytest.mark.skipif(sys.platform != "linux", reason="only Linux shows short connections"),
]

CLIENT = """
import os, socket, sys, time
used, other, closed = map(int, sys.argv[1:])
own = socket.create_server(("127.0.0.1", 0))
kafka, registry = (int(os.environ[name].rpartition(":")[2]) for name in ("KAFKA_BOOTSTRAP_SERVERS", "SCHEMA_REGISTRY_URL"))
for port in (used, closed, own.getsockname()[1], kafka, registry):
    socket.socket().connect_ex(("127.0.0.1", port))
socket.socket(type=socket.SOCK_DGRAM).connect(("127.0.0.1", other))
socket.socket(socket.AF_UNIX).connect(os.path.abspath("db"))
print("done")
time.sleep(600)
"""


@pytest.fixture
def listening():
    with ExitStack() as stack:
        yield lambda address=("127.0.0.1", 0), **how: stack.enter_context(socket.create_server(address, **how))


def until_done(program):
    deadline = time.monotonic() + 60
    while "done" not in program.output:
        assert time.monotonic() < deadline, program.output
        time.sleep(0.02)


def test_one_short_connection_counts_but_only_from_the_program_to_a_foreign_server(kafka, listening, tmp_path_factory):
    folder = tmp_path_factory.mktemp("s")
    used, other, registry = (listening().getsockname()[1] for _ in range(3))
    listening(str(folder / "db"), family=socket.AF_UNIX)
    env = {"SCHEMA_REGISTRY_URL": f"http://localhost:{registry}", "TAUTOLOG_TRACE_CONNECTS": 1}
    program = kafka.run([sys.executable, "-c", CLIENT, used, other, free_port()], env=env, cwd=folder)
    with socket.create_connection(("127.0.0.1", other)):
        until_done(program)
        assert [server.address for server in program._servers_without_faults()] == [
            str(folder / "db"),
            f"127.0.0.1:{used}",
        ]


def test_program_without_tracing_has_the_servers_of_a_sample_and_of_its_settings(kafka, listening):
    server, named = listening(), free_port()
    server.settimeout(60)
    used = server.getsockname()[1]
    code = f"import socket; link = socket.create_connection(('127.0.0.1', {used})); print('done'); link.recv(1); link.close()"
    env = {"HOOK": f"http://127.0.0.1:{named}/", "BROKERS": kafka.bootstrap}
    program = kafka.run([sys.executable, "-c", f"{code}; print('closed'); import time; time.sleep(600)"], env=env)
    with server.accept()[0]:
        until_done(program)
        program._control("arm", "", [], 0, 60)
    wait_for(lambda: "closed" in program.output)
    assert [server.described for server in program._servers_without_faults()] == [
        f"127.0.0.1:{used}, which the program uses",
        f"127.0.0.1:{named}, which the program's settings name",
    ]


@pytest.mark.parametrize(("env", "starts"), [({}, 1), ({"TAUTOLOG_TRACE_CONNECTS": 1}, 2)])
def test_program_is_traced_only_on_request_and_only_if_it_can_start_so(kafka, env, starts):
    """The filter cancels a `connect` that a signal interrupts, which breaks correct programs."""
    filters = "$(grep Seccomp /proc/{}/status)"
    program = kafka.run(
        f'test "{filters.format("$$")}" = "{filters.format("$PPID")}" && echo done && sleep 600', env=env
    )
    until_done(program)
    assert program.output.count("starts") == starts


def test_requests_of_an_old_client_are_named(tmp_path):
    with Service(commands={}).kafka(tmp_path) as broker:
        host, port = broker.bootstrap.split(":")
        with socket.create_connection((host, int(port)), 60) as client:
            client.sendall(HEADER.pack(HEADER.size - 4, api_keys.OFFSET_COMMIT, 1, 0, 0))
            assert not client.recv(1)
        wait_for(broker.notices)
        [notice] = broker.notices()
    assert "refused OffsetCommit version 1" in notice
    assert "upgrade the Kafka client" in notice


def loopbacks():
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        return ["127.0.0.1"]
    return ["127.0.0.1", "::1"]


def test_fixed_port_survives_restarts_and_its_proxy_connects_only_for_a_client(kafka, listening):
    server, port = listening(), free_port()
    server.settimeout(60)
    dependencies = {"db": f"{port}:127.0.0.1:{server.getsockname()[1]}"}
    program = kafka.run("sleep 600", dependencies=dependencies)
    for host in loopbacks() * 2:
        with socket.create_connection((host, port), 60) as client, server.accept()[0] as accepted:
            accepted.sendall(b"!")
            assert client.recv(1) == b"!"
            program.close()
        program.start_again()
    with pytest.raises(
        RuntimeError, match=f"dependency db: its proxy cannot listen on port {port}: Address already in use"
    ):
        kafka.run("sleep 600", dependencies=dependencies)


def test_fixed_port_of_a_broker_is_at_each_address_of_localhost(listening):
    broker, port = listening(), free_port()
    broker.settimeout(60)
    with Proxy(1, lambda _: broker.getsockname(), first_port=port):
        for host in loopbacks():
            with socket.create_connection((host, port)) as client:
                client.sendall(bytes(HEADER.size))
                with broker.accept()[0] as accepted:
                    assert accepted.recv(HEADER.size) == bytes(HEADER.size)
