"""Effects of a node are executed at once or after a sync. Their `after` and the fsync policy decide this."""

import asyncio
from types import SimpleNamespace

import pytest

from support.broker.small_server import FETCH, PRODUCE, SmallServer, until
from tautolog.core.runtime.node import METADATA_FOLDER, Durable, Report, Synced
from tautolog.core.runtime.ports import StorageError, SyncFailed
from tautolog.net.server import server as server_module
from tautolog.net.server.envelopes import _Token
from tautolog.net.server.node import Fsync
from tautolog.net.server.server import DiskTooSlow
from tautolog.protocol.messages.fetch import FetchRequest
from tautolog.protocol.messages.heartbeat import HeartbeatResponse
from tautolog.protocol.messages.produce import ProduceRequest

DATA, METADATA = "orders-0/log", f"{METADATA_FOLDER}/log"
EVERYTHING = ""


def run(coroutine):
    asyncio.run(asyncio.wait_for(coroutine, 20))


async def step(server, *effects, writes=(DATA, METADATA)):
    """Lets the node write, and then return these effects, in one step."""
    server.node.actions += [
        lambda: [server.disk.write(path) for path in writes],
        lambda: server.node.outbox.extend(effects),
    ]
    await server.round()


@pytest.mark.parametrize(
    ("policy", "after", "folder"),
    [
        (Fsync.NEVER, Durable.NOTHING, None),
        (Fsync.NEVER, Durable.DATA, None),
        (Fsync.NEVER, Durable.METADATA, METADATA_FOLDER),
        (Fsync.ALWAYS, Durable.NOTHING, None),
        (Fsync.ALWAYS, Durable.DATA, EVERYTHING),
        (Fsync.ALWAYS, Durable.METADATA, METADATA_FOLDER),
    ],
)
def test_effect_waits_for_its_sync(policy, after, folder):
    async def scenario():
        async with SmallServer(fsync=policy) as server:
            server.disk.open.clear()
            await step(server, Report("info", "first", after), Report("info", "second", after))
            if folder is not None:
                await server.round()
                assert server.said == []
                assert server.disk.syncs == ([METADATA_FOLDER, EVERYTHING] if policy is Fsync.ALWAYS else [folder])
                server.disk.open.set()
                await until(lambda: server.said)
            assert server.said == [("info", "first"), ("info", "second")]

    run(scenario())


@pytest.mark.parametrize("policy", Fsync)
@pytest.mark.parametrize("after", [Durable.DATA, Durable.METADATA])
def test_mark_returns_after_a_sync_under_every_policy(policy, after):
    async def scenario():
        async with SmallServer(fsync=policy) as server:
            server.disk.open.clear()
            await step(server, Synced(1, after), Synced(2, after))
            await server.round()
            assert server.node.durable_marks == []
            server.disk.open.set()
            await until(lambda: server.node.durable_marks)
            assert server.node.durable_marks == [1, 2]
            assert (EVERYTHING if after is Durable.DATA else METADATA_FOLDER) in (*server.disk.syncs, METADATA_FOLDER)
            assert not [path for path in server.disk.unsynced if after is Durable.DATA or path == METADATA]

    run(scenario())


@pytest.mark.parametrize("policy", Fsync)
def test_durable_metadata_does_not_wait_for_a_data_sync(policy):
    async def scenario():
        async with SmallServer(fsync=policy) as server:
            server.disk.open.clear()
            server.disk.quick.add(METADATA_FOLDER)
            await step(server, Synced(1, Durable.DATA))
            await until(lambda: EVERYTHING in server.disk.syncs)
            for count in (1, 2):
                await step(server, Synced(2, Durable.DATA), Report("info", "a vote", Durable.METADATA))
                await until(lambda count=count: len(server.said) == count)
            assert server.disk.syncs.count(METADATA_FOLDER) == 3
            assert server.node.durable_marks == []
            server.disk.open.set()
            await until(lambda: server.node.durable_marks == [1, 2, 2])

    run(scenario())


def test_durable_data_includes_the_metadata():
    async def scenario():
        async with SmallServer(fsync=Fsync.ALWAYS) as server:
            server.disk.open.clear()
            server.disk.quick.add(EVERYTHING)
            await step(server, Synced(1, Durable.DATA))
            await step(server, writes=(DATA,))
            await until(lambda: server.disk.syncs.count(EVERYTHING) == 2)
            assert server.node.durable_marks == []
            server.disk.open.set()
            await until(lambda: server.node.durable_marks)

    run(scenario())


def test_mark_returns_at_once_if_nothing_is_unsynced():
    async def scenario():
        async with SmallServer(fsync=Fsync.ALWAYS) as server:
            await step(server, Synced(1), writes=())
            assert server.node.durable_marks == [1]
            assert server.disk.syncs == []

    run(scenario())


def test_answer_with_durable_metadata_waits_for_its_sync():
    async def scenario():
        async with SmallServer(fsync=Fsync.NEVER) as server:
            server.disk.open.clear()
            server.node.after = Durable.METADATA
            server.node.actions.append(lambda: server.disk.write(METADATA))
            client = await server.client()
            answer = asyncio.ensure_future(client.receive(client.heartbeat(3)))
            await server.served()
            assert not answer.done()
            assert server.disk.syncs == [METADATA_FOLDER]
            server.disk.open.set()
            assert (await answer).error_code == 3

    run(scenario())


@pytest.mark.parametrize(("policy", "after"), [(Fsync.NEVER, Durable.METADATA), (Fsync.ALWAYS, Durable.DATA)])
def test_effects_that_wait_for_a_running_sync_keep_their_order(policy, after):
    async def scenario():
        async with SmallServer(fsync=policy) as server:
            server.node.durable = lambda _now, mark: server.node.outbox.append(Report("info", mark, after))
            server.disk.open.clear()
            await step(server, Synced("third", after), Report("info", "first", after))
            await until(lambda: server.disk.syncs)
            await step(server, Report("info", "second", after), writes=())
            assert server.said == []
            server.disk.open.set()
            await until(lambda: len(server.said) == 3)
            assert [text for _, text in server.said] == ["first", "second", "third"]

    run(scenario())


def test_many_marks_in_a_row_do_not_overflow_the_stack():
    async def scenario():
        async with SmallServer() as server:

            def durable(_now, mark):
                server.node.outbox.append(Synced(mark - 1) if mark else Report("info", "done"))

            server.node.durable = durable
            await step(server, Synced(5000), writes=())
            assert server.said == [("info", "done")]

    run(scenario())


def test_effects_caused_by_a_mark_follow_earlier_effects():
    async def scenario():
        async with SmallServer(fsync=Fsync.ALWAYS) as server:
            server.node.durable = lambda _now, mark: server.node.outbox.append(Report("info", mark, Durable.DATA))
            await step(server, Synced("later"), Report("info", "earlier", Durable.DATA))
            await until(lambda: len(server.said) == 2)
            assert [text for _, text in server.said] == ["earlier", "later"]

    run(scenario())


def test_only_the_requested_folder_is_synced():
    async def scenario():
        async with SmallServer(fsync=Fsync.NEVER) as server:
            server.node.durable = lambda _now, mark: server.node.outbox.append(Report("info", mark, Durable.METADATA))
            await step(server, Synced("done"), writes=(METADATA, DATA))
            await until(lambda: server.said)
            await server.round()
            assert server.disk.syncs == [METADATA_FOLDER]

    run(scenario())


@pytest.mark.quick
def test_one_sync_covers_several_answers():
    async def scenario():
        async with SmallServer(fsync=Fsync.ALWAYS) as server:
            server.disk.open.clear()
            client, other = await server.client(), await server.client()
            sent = [client.send(PRODUCE, 9, ProduceRequest(acks=1)) for _ in range(51)]
            seen = other.heartbeat(1)
            assert len(await server.served()) == 52
            assert len(server.disk.syncs) == 1
            first = asyncio.ensure_future(client.receive(sent[0]))
            answer = asyncio.ensure_future(other.receive(seen))
            await server.round()
            assert not first.done()
            assert not answer.done(), "it might tell of data that is not durable"
            server.disk.open.set()
            await first
            await answer
            for one in sent[1:]:
                await client.receive(one)
            assert len(server.disk.syncs) <= 2

    run(scenario())


def test_only_one_fetch_waits_behind_a_sync():
    async def scenario():
        async with SmallServer(fsync=Fsync.ALWAYS) as server:
            server.disk.open.clear()
            client = await server.client()
            sent = [client.send(PRODUCE, 9, ProduceRequest(acks=1)) for _ in range(3)]
            sent += [client.send(FETCH, 4, FetchRequest(max_bytes=10)) for _ in range(5)]
            assert await server.served() == [PRODUCE, PRODUCE, PRODUCE, FETCH]
            server.disk.open.set()
            for one in sent:
                await client.receive(one)

    run(scenario())


def test_answers_without_writes_do_not_wait_for_a_sync():
    async def scenario():
        async with SmallServer(fsync=Fsync.ALWAYS) as server:
            client = await server.client()
            assert (await client.receive(client.heartbeat(3))).error_code == 3
            assert server.disk.syncs == []

    run(scenario())


def test_writes_without_effects_are_synced_too():
    async def scenario():
        for policy in (Fsync.ALWAYS, Fsync.INTERVAL):
            async with SmallServer(fsync=policy) as server:
                await step(server)
                await until(lambda: server.disk.syncs and not server.disk.dirty)
                assert server.disk.syncs

    run(scenario())


def test_nothing_is_acknowledged_after_a_failed_sync():
    async def scenario():
        async with SmallServer(fsync=Fsync.ALWAYS) as server:
            server.disk.error = SyncFailed("orders-0/log: Input/output error")
            client = await server.client()
            client.send(PRODUCE, 9, ProduceRequest(acks=1))
            assert await server.running is server.disk.error
            with pytest.raises((asyncio.IncompleteReadError, ConnectionResetError)):
                await client.reader.readexactly(1)
            assert "reboot" in server.said[-1][1]
            assert server.node.life == ["started"]
            assert server.disk.closed

    run(scenario())


@pytest.mark.quick
def test_exception_stops_the_node_and_sends_nothing_more():
    async def scenario():
        async with SmallServer() as server:
            client = await server.client()
            client.heartbeat(1, group="broken")
            client.heartbeat(2)
            assert isinstance(await server.running, ZeroDivisionError)
            with pytest.raises((asyncio.IncompleteReadError, ConnectionResetError)):
                await client.reader.readexactly(1)
            assert len(server.node.received) == 1
            assert "a bug in Tautolog: ZeroDivisionError" in server.said[-1][1]

    run(scenario())


@pytest.mark.quick
def test_answer_that_cannot_be_encoded_ends_only_its_connection():
    async def scenario():
        async with SmallServer() as server:
            client = await server.client()
            client.heartbeat(1_000_000)  # comes back as an error code, which has two bytes
            assert await client.reader.read() == b""
            assert "Heartbeat response version 4: cannot write" in server.said[-1][1]
            other = await server.client()
            other.heartbeat(1)
            assert await other.reader.read(1)

    run(scenario())


def test_forwarded_answer_that_cannot_be_encoded_becomes_an_error():
    answers = []
    _Token(SimpleNamespace(answer=answers.append), 12, 4).answer(HeartbeatResponse(0, 1_000_000))
    assert [answer.error_code for answer in answers] == [-1]


def test_storage_error_at_the_start_is_reported():
    async def scenario():
        server = SmallServer()
        server.node.start = lambda _now: (_ for _ in ()).throw(StorageError("no"))
        server.disk.open.set()
        async with server:
            assert isinstance(await server.running, StorageError)
            assert server.said == [("error", "the broker cannot run: no")]

    run(scenario())


def test_stop_sends_pending_answers_and_serves_no_new_requests():
    async def scenario():
        async with SmallServer(fsync=Fsync.ALWAYS) as server:
            server.disk.open.clear()
            client = await server.client()
            sent = client.send(PRODUCE, 9, ProduceRequest(acks=1))
            await until(lambda: server.disk.syncs)
            stopping = asyncio.ensure_future(server.stop())
            await until(lambda: ("info", "stopping") in server.said)
            client.heartbeat(1)
            server.disk.open.set()
            await client.receive(sent)
            assert await client.reader.read() == b""
            client.writer.close()
            assert await stopping is None
            assert server.node.life == ["started", "stopped"]
            assert len(server.node.received) == 1

    run(scenario())


def test_stop_waits_until_answers_are_sent():
    async def scenario():
        async with SmallServer() as server:
            client = await server.client()
            sent = client.send(FETCH, 4, FetchRequest(max_bytes=8_000_000))
            await server.served()
            stopping = asyncio.ensure_future(server.stop())
            assert len((await client.receive(sent)).responses[0].partitions[0].records) == 8_000_000
            client.writer.close()
            assert await stopping is None

    run(scenario())


def test_stop_has_a_timeout_for_peers_that_do_not_read(monkeypatch):
    async def scenario():
        monkeypatch.setattr("tautolog.net.server.listener.LINGER_MS", 2)
        monkeypatch.setattr("tautolog.net.server.listener.POLL_MS", 1)
        async with SmallServer() as server:
            blocked = await server.client()
            blocked.writer.transport.pause_reading()
            blocked.send(FETCH, 4, FetchRequest(max_bytes=20_000_000))
            await server.served()
            assert await server.stop() is None
            assert server.node.gone

    run(scenario())


def test_stop_has_a_timeout_for_the_disk(monkeypatch):
    async def scenario():
        monkeypatch.setattr(server_module, "STOP_S", 0.01)
        async with SmallServer(fsync=Fsync.ALWAYS) as server:
            server.disk.open.clear()
            client = await server.client()
            client.send(PRODUCE, 9, ProduceRequest(acks=1))
            await until(lambda: server.disk.syncs)
            assert isinstance(await server.stop(), DiskTooSlow)

    run(scenario())
