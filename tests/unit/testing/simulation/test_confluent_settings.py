"""The installed confluent-kafka reads the settings of the simulated clients, and nothing of it reaches the real machine."""

import socket

import psutil
import pytest
from confluent_kafka import cimpl

from support.served import wait_for
from tautolog.testing.simulation.runtime.confluent.settings import Unsupported, read

PRODUCER, CONSUMER, ADMIN = (kind.__mro__[-2] for kind in (cimpl.Producer, cimpl.Consumer, cimpl._AdminClientImpl))


def test_each_spelling_has_its_effect():
    config = {"linger.ms": "20.5", "acks": 0, "retries": "0x10", "compression.type": "LZ4", "log.thread.name": False}
    config |= {"debug": "broker", "topic.message.timeout.ms": 900, "default.topic.config": {"acks": 1}}
    expected = {"queue.buffering.max.ms": 20, "request.required.acks": 1, "message.send.max.retries": 16}
    expected |= {"compression.codec": "lz4", "message.timeout.ms": 900, "allow.auto.create.topics": True}
    assert read(PRODUCER, config).items() >= expected.items()
    config = {"group.id": "a b", "auto.offset.reset": "beginning", "enable.auto.commit": "F"}
    expected = {"group.id": "a b", "auto.offset.reset": "smallest", "enable.auto.commit": False}
    assert read(CONSUMER, config).items() >= expected.items()


@pytest.mark.parametrize("kind", [PRODUCER, CONSUMER, ADMIN])
@pytest.mark.parametrize("name", ["bootstrap.servers", "metadata.broker.list"])
def test_reading_opens_no_connection_leaves_no_thread_and_calls_nobody(kind, name, capfd):
    process, calls = psutil.Process(), []
    with socket.create_server(("127.0.0.1", 0)) as server:
        address = f"127.0.0.1:{server.getsockname()[1]}"
        config = {name: address, "group.id": name, "transactional.id": "t", "error_cb": calls.append}
        threads, files = {one.id for one in process.threads()}, process.num_fds()
        assert read(kind, config)["bootstrap.servers"] == address
        started = {one.id for one in process.threads()} - threads
        assert process.num_fds() <= files
        server.setblocking(False)
        with pytest.raises(BlockingIOError):
            server.accept()
    wait_for(
        lambda: started.isdisjoint(one.id for one in process.threads())
    )  # the kernel lists a joined thread a moment longer
    assert not calls
    assert "rdkafka" not in capfd.readouterr().err


@pytest.mark.parametrize(
    "config", [{"oauth_cb": print}, {"security.protocol": "Sasl_Plaintext"}, {"topic.blacklist": "a"}]
)
def test_setting_without_a_simulated_form_is_refused(config):
    with pytest.raises(Unsupported, match=next(iter(config))):
        read(PRODUCER, config)


@pytest.mark.parametrize("group", ["", " ", None])
def test_empty_group_id_does_not_abort_the_process(group):
    with pytest.raises(ValueError, match=r"group\.id must be set"):
        read(CONSUMER, {"group.id": group})
