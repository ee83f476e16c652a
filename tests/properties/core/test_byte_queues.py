"""In any order of events, a queue stays bounded, forgets no waiting connection, and leaves each one its share."""

from functools import partial

from support.draws import drawn
from support.sizes import size as sized
from tautolog.core.runtime.queues import CEILING, ByteQueue, ReceiveQueue

MOST = 2560
SHARE = 10


def events(draws):
    """Yield a connection with the size for which it asks, or with None if it gives all its bytes back."""
    for _ in range(60):
        connection, size = draws.below(12), draws.pick([None, None, 1, SHARE, SHARE + 1, 300, 900])
        draws.step(f"connection {connection}: {size}")
        yield connection, size


@drawn(sized(20, 3000))
def test_requests_that_stay_until_they_are_served(draws):
    queue, woken = ByteQueue(MOST, 1000), set()
    for connection, size in events(draws):
        if size is None:
            queue.put(connection, 0)
        elif queue.holds_back(connection, partial(woken.add, connection), size):
            assert connection in queue.held or (size > SHARE and queue.total > MOST)
            woken.discard(connection)
        else:
            assert queue.total <= (MOST / 2 if connection in queue.held else MOST if size > SHARE else CEILING * MOST)
            queue.add(connection, size)
        assert queue.total == sum(queue.held.values())
        assert all(one in woken for one, (_, wanted) in queue.waiting.items() if queue.admits(one, wanted))


@drawn(sized(20, 3000))
def test_somebody_may_always_finish_an_incomplete_request(draws):
    queue = ReceiveQueue(MOST)
    for connection, size in events(draws):
        if size is None:
            queue.leave(connection)
            queue.put(connection, 0)
            continue
        if connection % 3:
            queue.slow.add(connection)
        if queue.holds_back(connection, lambda: None, size):
            assert size > SHARE
            assert queue.full or connection in queue.slow
        else:
            queue.put(connection, size)
        assert queue.finishing or not queue.waiting
        assert len(queue.finishing) <= 1 or sum(queue.finishing.values()) <= MOST / 10
