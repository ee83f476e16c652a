"""Which errors let a message wait, and how the test client shows that."""

import threading

import pytest

from tautolog.worker import Reject, Retry, TestClient, UsageError, Worker
from tautolog.worker.handling.pool_child import Failure


def failing(errors, **options):
    """A worker whose attempts raise these errors, and then succeed."""
    worker, remaining = Worker("shop"), list(errors)

    @worker.on("orders", **options)
    async def handle(_order):
        if remaining:
            raise remaining.pop(0)

    return worker


@pytest.mark.parametrize(
    ("wait_on", "error", "waits"),
    [
        ((KeyError, ConnectionError), ConnectionResetError(), True),
        (ConnectionError, OSError(), False),
        (ConnectionError, ExceptionGroup("", [ConnectionError(), BrokenPipeError()]), True),
        (ConnectionError, ExceptionGroup("", [ConnectionError(), KeyError()]), False),
        (Exception, Reject(), False),
        (Exception, Retry(), False),
        (ConnectionError, Failure.of(BrokenPipeError(threading.Lock())).error(), True),
        (ConnectionError, Failure.of(KeyError(threading.Lock())).error(), False),
    ],
)
def test_only_the_named_errors_wait(wait_on, error, waits):
    with TestClient(failing([error], wait_on=wait_on, retries=0)) as client:
        client.send("orders", 1)
        assert (len(client.waiting), len(client.dead_letters)) == (waits, not waits)
        client.advance(1)
        assert (client.waiting, client.errors) == ([], [error])


def test_wait_neither_uses_nor_restores_retries():
    with TestClient(failing([KeyError(), OSError(), KeyError(), KeyError()], wait_on=OSError, retries=2)) as client:
        client.send_batch("orders", [1, 2], key="alice")
        assert [message.data for message in client.waiting] == [1, 2]
        client.advance(1)
        assert ([letter.attempt for letter in client.dead_letters], len(client.errors), client.waiting) == ([3], 4, [])


def test_other_messages_of_a_split_batch_keep_their_retries():
    with TestClient(failing([Reject(), OSError(), KeyError()], wait_on=OSError, batch=5)) as client:
        client.send_batch("orders", [1, 2, 3])
        assert [message.data for message in client.waiting] == [1]
        client.advance(1)
        assert client.waiting == client.dead_letters == []


def test_messages_wait_for_their_decoder_until_they_expire():
    def decode(_value):
        raise ConnectionError

    with TestClient(failing([], decode=decode, wait_on=ConnectionError, expires_after=3600)) as client:
        client.send_batch("orders", range(40))
        client.advance(60)
        assert (len(client.waiting), len(client.errors)) == (40, 80)
        client.advance(3600)
        assert [letter.reason[:7] for letter in client.dead_letters] == ["expired"] * 40


@pytest.mark.parametrize("wrong", ["ConnectionError", ConnectionError(), (OSError, None), SystemExit, Reject, Retry])
def test_wrong_value_is_refused(wrong):
    with pytest.raises(UsageError, match="wait_on= of topic orders"):
        Worker("shop").on("orders", wait_on=wrong)


@pytest.mark.parametrize(
    ("errors", "lines"), [([ConnectionError] * 45, 1), ([ConnectionError, KeyError] * 15, 0), ([Reject] * 25, 0)]
)
def test_flood_of_dead_letters_with_one_error_logs_advice_once(caplog, errors, lines):
    with TestClient(failing(errors, retries=0)) as client:
        client.send_batch("orders", range(len(errors)))
    advice = [text for text in caplog.messages if "wait_on" in text]
    assert ["@worker.on('orders', wait_on=ConnectionError)" in text for text in advice] == [True] * lines
