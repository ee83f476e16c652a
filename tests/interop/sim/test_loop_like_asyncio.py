"""The same programs run on the asyncio loop and on the simulated loop. Both runs must return the same events."""

import asyncio
import contextvars
import os
import signal
import sys
from functools import partial

import pytest

from tautolog.sim.choices import Seeded
from tautolog.sim.world import World

PROGRAMS = []
HOST = "127.0.0.1"


def program(function):
    PROGRAMS.append(function)
    return function


def on_asyncio(main):
    return asyncio.run(main(send=partial(os.kill, os.getpid())))


def on_the_simulated_loop(main, seed=1):
    def start(process):
        return main(send=process.signal)

    with World(Seeded(seed)) as world:
        process = world.add_application("program", start)
        process.start()
        world.run_for(60_000, process.main.done)
        return process.main.result()


@pytest.mark.parametrize("main", PROGRAMS, ids=[main.__name__ for main in PROGRAMS])
def test_program_behaves_the_same_on_both_loops(main):
    expected = on_asyncio(main)
    assert expected
    for seed in range(5):
        assert on_the_simulated_loop(main, seed) == expected


class Recorded(asyncio.Protocol):
    """Records the calls of the loop. Bytes that arrive in several parts are one entry."""

    def __init__(self, seen, name="", *, answer_eof=None):
        self.seen = seen
        self.name = name
        self.answer_eof = answer_eof
        self.made = asyncio.Event()
        self.lost = asyncio.get_running_loop().create_future()

    def connection_made(self, transport):
        self.transport = transport
        self.made.set()
        self.seen.append(f"{self.name} made")

    def data_received(self, data):
        if isinstance(self.seen[-1], tuple) and self.seen[-1][0] == self.name:
            data = self.seen.pop()[1] + data
        self.seen.append((self.name, data))

    def eof_received(self):
        self.seen.append(f"{self.name} eof")
        return self.answer_eof

    def connection_lost(self, exc):
        self.seen.append(f"{self.name} lost {type(exc).__name__}")
        self.lost.set_result(None)


async def connected(client, accepted):
    """Opens a server with one connection. Returns both transports and the server."""
    loop = asyncio.get_running_loop()
    server = await loop.create_server(lambda: accepted, HOST, 0)
    port = server.sockets[0].getsockname()[1]
    transport, _ = await loop.create_connection(lambda: client, HOST, port)
    await accepted.made.wait()
    return transport, accepted.transport, server


def a_moment():
    """Waits until local callbacks and packets have arrived."""
    return asyncio.sleep(0.01)


# callbacks


@program
async def callbacks_run_in_the_order_in_which_they_are_ready(send):
    loop, seen = asyncio.get_running_loop(), []
    for number in range(3):
        loop.call_soon(seen.append, number)
    loop.call_soon(lambda: loop.call_soon(seen.append, "next turn"))
    loop.call_soon(seen.append, "cancelled").cancel()
    await asyncio.sleep(0)  # or on a busy machine, the timers are due before the next turn
    now = loop.time()
    loop.call_at(now + 0.004, seen.append, "later")
    loop.call_at(now + 0.002, seen.append, "sooner")
    loop.call_later(0.001, seen.append, "cancelled").cancel()
    await a_moment()
    return seen


@program
async def timers_at_the_same_time_run_in_the_order_of_creation(send):
    loop, seen = asyncio.get_running_loop(), []
    when = loop.time() + 0.002
    for number in range(5):
        loop.call_at(when + number * 1e-7, seen.append, number)
    handle = loop.call_at(when, seen.append, "x")
    seen.append((handle.when() == when, handle.cancelled()))
    handle.cancel()
    await a_moment()
    return [*seen, handle.cancelled()]


@program
async def time_passes_while_a_timer_is_set_again_and_again(send):
    loop, over = asyncio.get_running_loop(), asyncio.Event()
    end = loop.time() + 0.002

    def check():
        if loop.time() < end:
            loop.call_later(1e-14, check)
        else:
            over.set()

    check()
    return [await over.wait()]


@program
async def callback_exception_goes_to_the_handler_and_the_loop_continues(send):
    loop, seen = asyncio.get_running_loop(), []
    loop.set_exception_handler(lambda _, context: seen.append(type(context["exception"]).__name__))
    loop.call_soon(lambda: 1 / 0)
    loop.call_soon(seen.append, "alive")
    await a_moment()
    return seen


@program
async def callbacks_keep_their_context(send):
    loop, seen, variable = asyncio.get_running_loop(), [], contextvars.ContextVar("variable", default=0)
    variable.set(1)
    loop.call_soon(lambda: seen.append(variable.get()))
    variable.set(2)
    loop.call_later(0.001, lambda: seen.append(variable.get()))
    other = contextvars.Context()
    loop.call_soon(lambda: seen.append(variable.get()), context=other)
    await a_moment()
    return seen


# tasks


@program
async def tasks_wait_and_time_out_and_can_be_cancelled(send):
    seen, event, queue = [], asyncio.Event(), asyncio.Queue(1)

    async def worker(name):
        try:
            await event.wait()
            await queue.put(name)
        except asyncio.CancelledError:
            seen.append(f"{name} cancelled")
            raise

    tasks = [asyncio.create_task(worker(name), name=name) for name in "abc"]
    await asyncio.sleep(0)
    tasks[1].cancel("enough")
    event.set()
    seen += [await queue.get(), await queue.get()]
    seen += [type(result).__name__ for result in await asyncio.gather(*tasks, return_exceptions=True)]
    try:
        async with asyncio.timeout(0.002):
            await asyncio.Event().wait()
    except TimeoutError:
        seen.append("timeout")
    with pytest.raises(asyncio.TimeoutError):
        await asyncio.wait_for(asyncio.sleep(10), 0.001)
    done, pending = await asyncio.wait({asyncio.create_task(asyncio.sleep(0)), asyncio.create_task(asyncio.sleep(9))},
                                       return_when=asyncio.FIRST_COMPLETED)  # fmt: skip
    seen.append((len(done), len(pending), len(asyncio.all_tasks())))
    for task in pending:
        task.cancel()
    try:
        async with asyncio.TaskGroup() as group:
            group.create_task(asyncio.sleep(10))
            group.create_task(worker("d")).add_done_callback(lambda _: group.create_task(asyncio.sleep(0, 1 / 0)))
            raise KeyError  # noqa: TRY301  # as programs do
    except* KeyError:
        seen.append("group")
    return seen


@program
async def threads_return_results_and_exceptions(send):
    loop = asyncio.get_running_loop()
    seen = [await loop.run_in_executor(None, divmod, 7, 2), await asyncio.to_thread(len, "four")]
    try:
        await loop.run_in_executor(None, divmod, 7, 0)
    except ZeroDivisionError:
        seen.append("exception")
    return seen


@program
async def a_signal_calls_its_handler(send):
    loop, seen = asyncio.get_running_loop(), []
    came = asyncio.Event()
    loop.add_signal_handler(signal.SIGUSR1, lambda: (seen.append("signal"), came.set()))
    send(signal.SIGUSR1)
    await came.wait()
    return [*seen, loop.remove_signal_handler(signal.SIGUSR1), loop.remove_signal_handler(signal.SIGUSR1)]


# connections


@program
async def streams_carry_lines_both_ways_and_end(send):
    async def shout(reader, writer):
        async for line in reader:
            writer.write(line.upper())
        writer.write(b"end")
        writer.close()

    async with await asyncio.start_server(shout, HOST, 0) as server:
        reader, writer = await asyncio.open_connection(*server.sockets[0].getsockname())
        seen = []
        for number in range(3):
            writer.write(b"line %d\n" % number)
            await writer.drain()
            seen.append(await reader.readline())
        writer.write_eof()
        seen.append(await reader.read())
        writer.close()
        await writer.wait_closed()
    return seen


async def server_closes_its_clients(send):
    accepted = asyncio.Queue()
    seen = []
    async with await asyncio.start_server(lambda _, writer: accepted.put_nowait(writer), HOST, 0) as server:
        for end in (server.close_clients, server.abort_clients):
            reader, writer = await asyncio.open_connection(*server.sockets[0].getsockname())
            other = await accepted.get()
            end()
            seen += [await reader.read(), other.is_closing(), writer.is_closing()]
            writer.close()
    return seen


if sys.version_info >= (3, 13):
    program(server_closes_its_clients)


@program
async def connection_to_a_closed_port_is_refused(send):
    loop = asyncio.get_running_loop()
    server = await loop.create_server(asyncio.Protocol, HOST, 0)
    address = server.sockets[0].getsockname()
    seen = [server.is_serving()]
    try:
        await loop.create_server(asyncio.Protocol, *address)
    except OSError as error:
        seen.append(error.errno)
    server.close()
    await server.wait_closed()
    try:
        await loop.create_connection(asyncio.Protocol, *address)
    except ConnectionRefusedError:
        seen.append("refused")
    return [*seen, server.is_serving(), len(server.sockets)]


@program
async def closing_delivers_written_bytes(send):
    seen = []
    client, accepted = Recorded(seen, "client"), Recorded(seen, "server")
    transport, _other, server = await connected(client, accepted)
    transport.write(b"some ")
    transport.writelines([b"last ", bytearray(b"words")])
    transport.close()
    seen.append(transport.is_closing())
    await client.lost
    await accepted.lost
    server.close()
    return sorted(map(str, seen))


@program
async def a_connection_can_be_closed_in_one_direction(send):
    seen = []
    client, accepted = Recorded(seen, "client"), Recorded(seen, "server", answer_eof=True)
    transport, other, server = await connected(client, accepted)
    transport.write(b"question")
    transport.write_eof()
    with pytest.raises(RuntimeError):
        transport.write(b"more")
    while "server eof" not in seen:
        await a_moment()
    other.write(b"answer")
    other.close()
    await client.lost
    server.close()
    return seen[2:]


@program
async def peer_that_closes_without_reading_resets_the_connection(send):
    seen = []
    client, accepted = Recorded(seen, "client"), Recorded(seen, "server")
    transport, other, server = await connected(client, accepted)
    other.pause_reading()
    transport.write(b"never read")
    await a_moment()
    other.abort()
    await client.lost
    server.close()
    return seen[2:]


@program
async def reading_can_pause_and_resume(send):
    seen = []
    client, accepted = Recorded(seen, "client"), Recorded(seen, "server")
    transport, other, server = await connected(client, accepted)
    other.pause_reading()
    transport.write(b"waits")
    await a_moment()
    seen.append(other.is_reading())
    other.resume_reading()
    await a_moment()
    transport.abort()
    await accepted.lost
    server.close()
    return seen[2:4]


class Slow(Recorded):
    """Records when the transport pauses and resumes writing."""

    def pause_writing(self):
        self.seen.append("pause")

    def resume_writing(self):
        self.seen.append("resume")


@program
async def a_peer_that_does_not_read_pauses_the_writer(send):
    seen, got = [], []
    client, accepted = Slow(seen, "client"), Recorded(got, "server")
    transport, other, server = await connected(client, accepted)
    other.pause_reading()
    size = 16 * 1024 * 1024  # more than any kernel holds
    transport.write(bytes(size))
    seen.append(transport.get_write_buffer_size() > 0)
    await a_moment()
    other.resume_reading()
    transport.close()
    await client.lost
    await accepted.lost
    server.close()
    return [*seen, len(got[1][1]) == size]


class Narrow(asyncio.BufferedProtocol):
    """Receives seven bytes at a time."""

    def __init__(self):
        self.buffer = bytearray(7)
        self.got = b""
        self.made = asyncio.Event()
        self.lost = asyncio.get_running_loop().create_future()

    def connection_made(self, transport):
        self.transport = transport
        self.made.set()

    def get_buffer(self, _sizehint):
        return memoryview(self.buffer)

    def buffer_updated(self, nbytes):
        self.got += self.buffer[:nbytes]

    def connection_lost(self, _exc):
        self.lost.set_result(None)


@program
async def small_buffer_receives_all_bytes(send):
    client, accepted = Recorded([""], "client"), Narrow()
    transport, _other, server = await connected(client, accepted)
    text = bytes(range(250))
    transport.write(text)
    transport.close()
    await accepted.lost
    server.close()
    return [accepted.got]


class Broken(Recorded):
    """Raises at the first byte."""

    def data_received(self, _data):
        raise ZeroDivisionError


@program
async def exception_in_a_protocol_closes_its_connection(send):
    seen = []
    loop = asyncio.get_running_loop()
    loop.set_exception_handler(lambda _, context: seen.append(type(context["exception"]).__name__))
    client, accepted = Recorded([""], "client"), Broken(seen, "server")
    transport, _other, server = await connected(client, accepted)
    transport.write(b"x")
    await accepted.lost
    await client.lost
    server.close()
    return seen
