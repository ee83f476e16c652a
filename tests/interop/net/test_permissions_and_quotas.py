"""Permissions, quotas and connection limits of a real broker, with the commands and with real clients."""

import json
import socket
import sys
from contextlib import ExitStack, closing

import pytest
from click.testing import CliRunner
from confluent_kafka import Consumer, KafkaError, Producer

from conformance.talk import Connection
from support.forking import Served
from support.served import TIMEOUT_S
from support.wire.logins import LoginClient, ports_in
from tautolog.cli.main import tautolog
from tautolog.core.configs.definitions import STANDARD_AUTHORIZER
from tautolog.protocol.messages.allocate_producer_ids import AllocateProducerIdsRequest
from tautolog.protocol.messages.metadata import MetadataRequest

pytestmark = pytest.mark.xdist_group("permissions")


@pytest.fixture(scope="module")
def served(tmp_path_factory):
    folder = tmp_path_factory.mktemp("permissions")
    settings = {
        "authorizer.class.name": STANDARD_AUTHORIZER,
        "allow.everyone.if.no.acl.found": "true",
        "group.initial.rebalance.delay.ms": "0",
        "offsets.topic.num.partitions": "1",
    }
    served = Served(folder, settings, arguments=("--audit-log", str(folder / "audit.log"), "--log-level", "error"))
    yield served.start()
    served.stop()


def run(served, line, code=0):
    result = CliRunner().invoke(tautolog, [*line.split(), "--bootstrap", served.bootstrap], catch_exceptions=False)
    assert result.exit_code == code, result.output
    return result.output


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_running_consumer_gets_no_records_while_its_acl_is_deleted(served, protocol):
    topic = f"orders-{protocol}"
    reading = f"ANONYMOUS --operation read --topic {topic}"
    run(served, f"topic create {topic}")
    run(served, f"acl add {reading} --operation write")
    config = {"bootstrap.servers": served.bootstrap}
    producer = Producer(config | {"enable.idempotence": True})

    def write_and_poll(value):
        producer.produce(topic, value)
        assert producer.flush(TIMEOUT_S) == 0
        return consumer.poll(TIMEOUT_S)

    with closing(
        Consumer(config | {"group.id": topic, "group.protocol": protocol, "auto.offset.reset": "earliest"})
    ) as consumer:
        consumer.subscribe([topic])
        assert write_and_poll(b"before").value() == b"before"
        run(served, f"acl delete {reading}")
        assert write_and_poll(b"after").error().code() == KafkaError.TOPIC_AUTHORIZATION_FAILED
        run(served, f"acl add {reading}")
        later = (consumer.poll(TIMEOUT_S) for _ in range(100))
        assert next(message for message in later if not message.error()).value() == b"after"
    assert f"request=Fetch operation=Read resource=Topic:{topic}\n" in (served.folder / "audit.log").read_text()
    assert "denied" not in served.log_text()


def test_acls_are_added_listed_and_deleted(served):
    allowed = run(served, "acl add anna --operation read --topic shop. --group shop. --prefix")
    denied = run(served, "acl add User:anna --deny --operation ALL --topic shop.pay --host 10.0.0.0/8")
    assert denied == "User:anna\tDeny\tAll\tTopic\tLiteral\tshop.pay\t10.0.0.0/8\n"
    assert run(served, "acl list anna") == allowed + denied
    assert [one["name"] for one in json.loads(run(served, "acl list --topic shop.pay --json"))] == ["shop.", "shop.pay"]
    assert "not authorized to describe" in run(
        served, "topic create shop.new"
    )  # the cluster has no ACL, so everyone has Create
    assert "TOPIC_AUTHORIZATION_FAILED" in run(served, "topic describe shop.new", 1)
    assert run(served, "acl delete anna") == allowed
    assert "no ACL" in run(served, "acl delete anna", 1)
    assert run(served, "acl delete anna --deny") == denied


@pytest.mark.parametrize("options", ["", "--topic shop*", "--topic * --prefix", "--cluster", "--topic a --host here"])
def test_acl_without_an_effect_is_wrong_usage(served, options):
    run(served, f"acl add anna --operation read {options}", 64)


@pytest.mark.parametrize("principal", ["user:anna", "USER:anna", "system:serviceaccount:shop"])
def test_acl_for_a_principal_that_no_client_has_is_wrong_usage(served, principal):
    assert "User:NAME" in run(served, f"acl add {principal} --deny --operation read --topic a", 64)


def throttle_ms(connection):
    connection.send(MetadataRequest([]), 9)
    return connection.receive().throttle_time_ms


def test_client_above_its_request_quota_has_to_wait(served):
    entity = "--user ANONYMOUS --client-id busy"
    run(served, f"quota set {entity} request_percentage=1e-09")
    assert run(served, "quota list") == "ANONYMOUS\tbusy\t-\trequest_percentage\t1e-09\n"
    for client_id, waits in ("busy", True), ("other", False):
        connection = Connection(served.address, client_id)
        with connection.socket:
            assert [throttle_ms(connection) > 0 for _ in range(2)] == [False, waits]
    assert run(served, f"quota delete {entity}") == "deleted 1 quota\n"
    assert "It supports connection_creation_rate" in run(served, "quota set --ip * request_percentage=1", 64)


def test_connection_above_the_limit_is_closed(serve):
    served = serve(settings={"max.connections.per.ip": "1"})
    first, second = Connection(served.address, "a"), Connection(served.address, "b")
    with first.socket, second.socket:
        assert second.socket.recv(1) == b""
        assert throttle_ms(first) == 0
    assert "host=127.0.0.1 listener=PLAINTEXT limit=max.connections.per.ip" in served.log_text()


def serve_with_128_descriptors(serve, names):
    """Start a broker with a listener for each name."""
    program = ("sh", "-c", 'ulimit -n 128 && exec "$@"', "sh", sys.executable, "-m", "tautolog")
    settings = {
        "listeners": ",".join(f"{name}://127.0.0.1:0" for name in names),
        "listener.security.protocol.map": ",".join(f"{name}:PLAINTEXT" for name in names),
    }
    return serve(settings=settings, program=program)


@pytest.mark.parametrize("on_a", [0, 40])
def test_listeners_share_all_file_descriptors_for_connections(serve, on_a):
    """Of 128 descriptors, the logs get 64, the process keeps 16, and each listener needs one."""
    served = serve_with_128_descriptors(serve, "AB")
    ports = ports_in(served.log_text())
    with ExitStack() as stack:
        for name in "A" * on_a + "B" * (46 - on_a):
            assert stack.enter_context(LoginClient(ports[name])).is_served()
        assert not stack.enter_context(LoginClient(ports["B"])).is_served()
    assert 'listener=B limit="file descriptors"' in served.log_text()


def test_listener_gets_its_reserve_back_from_a_full_one(serve):
    served = serve_with_128_descriptors(serve, "AB")
    ports = ports_in(served.log_text())
    with ExitStack() as stack:
        for name in "A" * 46 + "B" * 5:
            assert stack.enter_context(LoginClient(ports[name])).is_served()
        for name in "AB":
            assert not stack.enter_context(LoginClient(ports[name])).is_served()
    assert served.log_text().count("another listener needs its file descriptor") == 5


def test_clients_of_many_listeners_leave_the_logs_their_file_descriptors(serve):
    served = serve_with_128_descriptors(serve, "ABCDEFGHI")
    with ExitStack() as stack:
        client = stack.enter_context(LoginClient(served.port))
        while stack.enter_context(LoginClient(served.port)).is_served():
            pass
        assert client.create("orders", 70) == 0
        assert [client.produce("orders", [b"x"], partition) for partition in range(70)] == [(0, 0)] * 70


def test_node_without_permission_does_not_flood_the_log(serve):
    with socket.create_server(("127.0.0.1", 0)) as free:
        host, port = free.getsockname()
    settings = {
        "authorizer.class.name": STANDARD_AUTHORIZER,
        "listeners": f"PLAINTEXT://{host}:0,CONTROLLER://{host}:{port}",
        "controller.quorum.voters": f"1@{host}:{port}",
        "node.id": "1",
    }
    served = serve(settings=settings)
    for _ in range(3):
        node = Connection((host, port), "node")
        with node.socket:
            node.send(AllocateProducerIdsRequest(), 0)
            assert node.socket.recv(1) == b""
    assert [served.log_text().count(text) for text in ("denied", "super.users", "connection is closed")] == [1, 1, 1]


@pytest.mark.parametrize("resources", ["--cluster --topic *", "--topic orders"])
def test_produce_names_the_missing_permission(serve, resources):
    served = serve(settings={"authorizer.class.name": STANDARD_AUTHORIZER, "allow.everyone.if.no.acl.found": "true"})
    run(served, "topic create orders")
    run(served, f"acl add ANONYMOUS --operation describe {resources}")
    result = CliRunner().invoke(tautolog, ["produce", "orders", "--bootstrap", served.bootstrap], input="x\n")
    assert result.exit_code == 1
    assert "Write permission on topic orders" in result.output


def test_transaction_of_a_user_with_few_permissions_in_a_cluster(tmp_path):
    def login(user):
        return {
            "security.protocol": "SASL_PLAINTEXT",
            "sasl.mechanism": "PLAIN",
            "sasl.username": user,
            "sasl.password": user,
        }

    admin, shop = (" ".join(f"-X {name}={value}" for name, value in login(user).items()) for user in ("admin", "shop"))
    settings = {
        "listeners": "SASL_PLAINTEXT://127.0.0.1:0",
        "sasl.enabled.mechanisms": "PLAIN",
        "sasl.jaas.config": 'PlainLoginModule required user_admin="admin" user_shop="shop";',
        "authorizer.class.name": STANDARD_AUTHORIZER,
        "super.users": "User:admin",
        "transaction.state.log.num.partitions": "3",
    }
    with Served(tmp_path, settings, brokers=3, arguments=("--audit-log", str(tmp_path / "audit"))) as served:
        run(served, f"acl add shop --operation write --topic orders --transactional-id shop {admin}")
        run(served, f"topic create orders --partitions 3 {admin}")
        producer = Producer(login("shop") | {"bootstrap.servers": served.bootstrap, "transactional.id": "shop"})
        producer.init_transactions(TIMEOUT_S)
        producer.begin_transaction()
        for partition in range(3):
            producer.produce("orders", b"x", partition=partition)
        producer.commit_transaction(TIMEOUT_S)
        assert "needs the permission Alter" in run(served, f"acl add shop --operation all --cluster {shop}", 1)
    (line,) = (tmp_path / "audit").read_text().splitlines()
    assert "principal=User:shop host=127.0.0.1 listener=CONTROLLER request=CreateAcls operation=Alter" in line
