"""A queue of bytes stays within its limit, keeps room for connections that hold nothing, and forgets no connection that waits."""

from functools import partial

from support.draws import drawn
from support.sizes import size
from tautolog.core.runtime.queues import ByteQueue, ReceiveQueue

CONNECTIONS = range(5)
MOST, SHARE, LARGEST = 20, 6, 9


def play(draws, queue):
    """Yield each question before its effect: the bytes of all connections, the one that asks, and whether it must wait."""
    held, waiting = dict.fromkeys(CONNECTIONS, 0), set()

    def release(connection, rest):
        draws.step(f"connection {connection} keeps {rest} bytes")
        held[connection] = rest
        queue.put(connection, rest)

    for _ in range(60):
        connection = draws.pick(CONNECTIONS)
        if held[connection] and draws.below(2):
            release(connection, draws.pick([0, draws.below(held[connection])]))
        else:
            size = draws.between(1, LARGEST)
            draws.step(f"connection {connection} wants {size} bytes")
            waits = queue.holds_back(connection, partial(waiting.discard, connection))
            yield held, connection, waits
            if waits:
                waiting.add(connection)
            else:
                waiting.discard(connection)
                held[connection] += size
                queue.put(connection, held[connection])
        assert queue.total == sum(held.values())
        assert not any(queue.admits(one) for one in waiting if not queue.full), "a connection waits without a reason"
    for connection in CONNECTIONS:
        release(connection, 0)
    assert (waiting, queue.held) == (set(), {})


@drawn(size(20, 3000))
def test_connections_that_hold_bytes_leave_half_of_the_queue_to_the_others(draws):
    for held, connection, waits in play(draws, ByteQueue(MOST, SHARE)):
        total = sum(held.values())
        assert total <= MOST + LARGEST
        if not held[connection]:
            assert waits == (total > MOST)
        elif not waits:
            assert held[connection] < SHARE
            assert total <= MOST / 2


@drawn(size(20, 3000))
def test_full_queue_lets_exactly_one_connection_finish_its_request(draws):
    for held, _, waits in play(draws, queue := ReceiveQueue(MOST)):
        if sum(held.values()) <= MOST:
            assert not waits
        else:
            assert sum(map(queue.admits, CONNECTIONS)) == 1
