"""Tries the ports of the guide's cluster without the right credentials: `python stranger.py waiting|running`.

Each kind of attempt is also made with the right credentials, because a broken attempt would be refused too.
"""

import socket
import ssl
import struct
import sys
import time
from pathlib import Path

import pytest
from confluent_kafka import Consumer, KafkaError, KafkaException, Producer
from confluent_kafka.admin import AdminClient, NewTopic

HOSTS = [f"kafka{number}.example.com" for number in (1, 2, 3)]
CLIENTS = 9092
NODES = 9093
HTTP = 9404
DESCRIBE_CLUSTER = struct.pack(">ihhih3x", 13, 60, 0, 7, -1)
NODE_KEY = "../kafka2/node"


def tls(key=None):
    context = ssl.create_default_context(cafile="ca.crt")
    context.verify_flags |= ssl.VERIFY_X509_STRICT  # the default since Python 3.13
    if key:
        context.load_cert_chain(f"{key}.crt", f"{key}.key")
    return context


def gets_response(host, port, context):
    """Whether DescribeCluster gets any response. Silence and a certificate that the stranger refuses are errors."""
    with socket.create_connection((host, port), timeout=60) as plain:
        try:
            with context.wrap_socket(plain, server_hostname=host) if context else plain as connection:
                connection.sendall(DESCRIBE_CLUSTER)
                return connection.recv(8)[4:] == struct.pack(">i", 7)
        except ssl.SSLCertVerificationError:
            raise
        except (ssl.SSLError, ConnectionError):
            return False


def try_certificates(host, port, keys):
    assert not gets_response(host, port, None), f"{host}:{port} serves a plain connection"
    for key in keys:
        assert not gets_response(host, port, tls(key)), f"{host}:{port} serves TLS with the key {key}"


def try_http(host):
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection((host, HTTP), timeout=60)


def first_error(config):
    """Return why librdkafka cannot connect, or None if it gets metadata."""
    errors = []
    client = Producer(config | {"error_cb": errors.append, "log_level": 0})
    deadline = time.monotonic() + 60
    while not errors:
        assert time.monotonic() < deadline, "there is neither a response nor an error"
        try:
            client.list_topics(timeout=0.1)
        except KafkaException:
            client.poll(0)
        else:
            return None
    return errors[0]


def try_passwords(host, shop):
    config = shop | {"bootstrap.servers": f"{host}:{CLIENTS}"}
    assert first_error(config) is None
    for wrong in ({"sasl.password": "wrong"}, {"sasl.username": "admin"}, {"sasl.username": "CN=node"}):
        assert first_error(config | wrong).code() == KafkaError._AUTHENTICATION, wrong
    error = first_error(shop | {"bootstrap.servers": f"{host}:{NODES}"})
    assert error.code() in {KafkaError._SSL, KafkaError._TRANSPORT}, error


def try_other_resources(shop):
    errors = []
    producer = Producer(shop | {"log_level": 0})
    producer.produce("payments", "stolen", on_delivery=lambda error, _: errors.append(error))
    producer.flush(60)
    assert [error.code() for error in errors] == [KafkaError.TOPIC_AUTHORIZATION_FAILED]

    for group, topic, code in (
        ("shop", "payments", KafkaError.TOPIC_AUTHORIZATION_FAILED),
        ("billing", "orders", KafkaError.GROUP_AUTHORIZATION_FAILED),
    ):
        consumer = Consumer(shop | {"group.id": group, "log_level": 0})
        consumer.subscribe([topic])
        assert consumer.poll(60).error().code() == code
        consumer.close()

    admin = AdminClient(shop)
    assert list(admin.list_topics(timeout=60).topics) == ["orders"]
    for future in (admin.create_topics([NewTopic("mine")])["mine"], admin.delete_topics(["orders"])["orders"]):
        with pytest.raises(KafkaException, match="TOPIC_AUTHORIZATION_FAILED"):
            future.result(60)


def waiting():
    host = HOSTS[0]
    assert gets_response(host, NODES, tls(NODE_KEY))
    try_certificates(host, NODES, [None, "forged"])
    try_http(host)
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection((host, CLIENTS), timeout=60)


def running():
    shop = dict(line.split("=", 1) for line in Path("shop.properties").read_text("utf-8").split())
    for host in HOSTS:
        assert gets_response(host, NODES, tls(NODE_KEY))
        try_certificates(host, NODES, [None, "forged", "shop"])
        try_certificates(host, CLIENTS, [None, "forged", "shop", NODE_KEY])
        try_passwords(host, shop)
        try_http(host)
    try_other_resources(shop)


if __name__ == "__main__":
    {"waiting": waiting, "running": running}[sys.argv[1]]()
