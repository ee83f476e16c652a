"""Delayed messages with real time, on our broker and at night on Apache Kafka. The simulator tests long delays and faults."""

from __future__ import annotations

import time

import pytest

from support.workers import Environment, running, until

YEAR = 365 * 86_400


def at(seconds, *more):
    """The headers of a message that is due in so many seconds."""
    return [("tautolog.deliver_at", b"%d" % ((time.time() + seconds) * 1000)), *more]


@pytest.mark.parametrize("guarantee", ["at-least-once", "inbox", "transactional"])
def test_message_comes_at_its_time_as_it_was_sent(bootstrap, run, tmp_path, guarantee):
    async def scenario():
        environment, seen = Environment(bootstrap), []
        worker = environment.worker(guarantee=guarantee, store=f"sqlite:///{tmp_path}/store")

        @worker.on(environment.topic, delayed=True)
        async def handle(message):
            seen.append((time.time(), message.topic, message.offset, message.key, message.value, message.headers))

        await environment.create()
        async with running(worker):
            await environment.send((b"a", b"at once"))
            await until(lambda: seen)
            headers = at(1.6, ("empty", None))
            await environment.send((b"a", b"next year", at(YEAR)), (b"a", None, headers), (b"a", b"at once"))
            await until(lambda: len(seen) == 3)
            assert await environment.committed() == {0: 4}
        assert [offset for _, _, offset, *_ in seen] == [0, 3, 2]
        assert seen[2][1:] == (environment.topic, 2, b"a", None, tuple(headers))
        assert seen[2][0] * 1000 >= int(headers[0][1])

    run(scenario())
