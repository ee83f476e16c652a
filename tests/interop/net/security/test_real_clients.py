"""librdkafka, kafka-python and aiokafka with each protocol and each mechanism."""

import asyncio
import gc
import time
import warnings
from pathlib import Path

import aiokafka
import confluent_kafka
import kafka
import pytest

from support.served import TIMEOUT_S, wait_for
from support.sizes import size, sweep
from tautolog.client import configs as client_config


@pytest.fixture(autouse=True)
def collects_what_clients_leave_open():
    """A client library may not close a connection that has failed. Its warning would fail whichever test runs at the next collection."""
    yield
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", ResourceWarning)
        gc.collect()


class NotConnected(Exception):  # noqa: N818  # it says what happened
    pass


def with_librdkafka(config, topic):
    results = []
    if url := config.pop("sasl.oauthbearer.token.endpoint.url", None):
        config["oauth_cb"] = lambda _: (Path(url.removeprefix("file:")).read_text(), time.time() + 3600)
    producer = confluent_kafka.Producer(config | {"error_cb": results.append, "log_level": 0})
    producer.produce(topic, b"x", on_delivery=lambda error, _: results.append(error))
    wait_for(lambda: producer.poll(0.01) and results)
    producer.purge()
    if results[0] is not None:
        raise NotConnected(results[0])


def with_kafka_python(config, topic, timeout_s=TIMEOUT_S):
    arguments = client_config.for_kafka_python(client_config.split(config)[0])
    try:
        producer = kafka.KafkaProducer(
            bootstrap_servers=config["bootstrap.servers"], bootstrap_timeout_ms=1000 * timeout_s, **arguments
        )
    except kafka.errors.KafkaError as error:
        raise NotConnected from error
    producer.send(topic, b"x").get(TIMEOUT_S)
    producer.close()


def with_aiokafka(config, topic):
    async def send():
        arguments = client_config.for_aiokafka(client_config.split(config)[0])
        producer = aiokafka.AIOKafkaProducer(bootstrap_servers=config["bootstrap.servers"], **arguments)
        try:
            await producer.start()
            await producer.send_and_wait(topic, b"x")
        except aiokafka.errors.KafkaError as error:
            raise NotConnected from error
        finally:
            await producer.stop()

    asyncio.run(send())


@sweep(each=["send", "options"])
@pytest.mark.quick("SASL_PLAINTEXT-{'mechanism': 'SCRAM-SHA-256'}-with_aiokafka")
@pytest.mark.parametrize("send", [with_librdkafka, with_kafka_python, with_aiokafka])
@pytest.mark.parametrize(
    ("listener", "options"),
    [
        ("SSL", {"certificate": "ann"}),
        ("SASL_PLAINTEXT", {"mechanism": "SCRAM-SHA-256"}),
        ("SASL_SSL", {"mechanism": "SCRAM-SHA-512"}),
        ("SASL_SSL", {"mechanism": "PLAIN"}),
        ("SASL_SSL", {"mechanism": "OAUTHBEARER"}),
    ],
    ids=str,
)
def test_client_logs_in_and_produces(secured, send, listener, options):
    with secured.admin() as admin:
        admin.create("produced")
        before = admin.end_offset("produced")
        send(secured.client_config(listener, **options), "produced")
        assert admin.end_offset("produced") == before + 1


def with_impatient_kafka_python(config, topic):
    with_kafka_python(config, topic, timeout_s=3)  # it tries again until its timeout


@pytest.mark.parametrize("send", [with_librdkafka, with_aiokafka, *size([], [with_impatient_kafka_python])])
@pytest.mark.parametrize(
    ("listener", "options", "reason"),
    [
        ("SASL_SSL", {"password": "wrong"}, 'user=admin reason="wrong password"'),
        ("SASL_SSL", {"password": "wrong", "mechanism": "PLAIN"}, 'user=admin reason="wrong password"'),
        ("SSL", {"certificate": "expired"}, "certificate has expired"),
        ("SSL", {"certificate": "stranger"}, "listener=SSL"),
        ("SSL", {}, "did not return a certificate"),
        ("PLAINTEXT", {}, "the cluster has users"),
        ("OPTIONAL", {}, "the cluster has users"),
        ("EXPIRED", {}, ""),
        ("MISNAMED", {}, ""),
    ],
    ids=str,
)
def test_client_does_not_connect(secured, send, listener, options, reason):
    with secured.logging(reason), pytest.raises(NotConnected):
        send(secured.client_config(listener, **options), "refused")


def test_librdkafka_logs_in_again_before_its_login_expires(secured):
    results = []
    before = len(secured.log_text())
    producer = confluent_kafka.Producer(secured.client_config("BRIEF") | {"error_cb": results.append})
    for _ in range(3):
        with secured.connect("BRIEF") as clock:
            clock.log_in("admin", secured.settings["first.user.password"])
            while clock.is_served():
                producer.produce("again", b"x", on_delivery=lambda error, _: results.append(error))
                producer.flush(TIMEOUT_S)
    assert set(results) == {None}
    assert secured.log_text()[before:].count("the login has expired") == 3
