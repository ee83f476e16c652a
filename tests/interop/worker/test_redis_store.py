"""The special features of the Redis store: effects in `MULTI`, broken connections, eviction of keys."""

from __future__ import annotations

import asyncio
import contextlib

import pytest
import redis

from support.servers import redis_server as server
from support.workers import until
from tautolog.worker.errors import Reject
from tautolog.worker.store import Known, LeaseLost, Partition, Progress, StoreError, StoreUnavailable, open_store
from tautolog.worker.store.outbox import Entry
from tautolog.worker.store.redis import store as module
from tautolog.worker.store.retrying import RetryingStore

ORDERS = Partition("t1", 0)
DONE = Progress({ORDERS: [range(1)]})


@pytest.fixture
def client(empty_redis):
    with redis.Redis(port=empty_redis.port, decode_responses=True) as client:
        client.set("apples", 10)
        yield client


@pytest.fixture
def store(empty_redis, run):
    store = open_store(empty_redis.url, "shop")
    run(store.open())
    yield store
    run(store.close())


async def sell(store, handler=lambda pipe: pipe.decr("apples")):
    held = await store.lease([str(ORDERS)], "worker", 10)
    async with store.transaction(DONE, held) as pipe:
        done = handler(pipe)
        if asyncio.iscoroutine(done):
            await done


def known(store, run):
    return run(store.load([ORDERS]))[ORDERS].finished


def test_effect_and_progress_are_saved_together(store, client, run):
    run(sell(store))
    assert client.get("apples") == "9"
    assert known(store, run) == [range(1)]


@pytest.mark.parametrize("taken_over", [False, True])
def test_long_handler_commits_after_redis_has_closed_its_idle_connections(store, client, run, monkeypatch, taken_over):
    monkeypatch.setattr(module, "IDLE_SECONDS", 0)

    async def outlast_the_timeout(pipe):
        pipe.decr("apples")
        if taken_over:
            await store.lease([str(ORDERS)], "another worker", 10, force=True)
        client.client_kill_filter(_type="normal", skipme=True)
        await asyncio.sleep(0.01)

    with pytest.raises(LeaseLost) if taken_over else contextlib.nullcontext():
        run(sell(store, outlast_the_timeout))
    assert (client.get("apples"), known(store, run)) == (("10", []) if taken_over else ("9", [range(1)]))


def test_exception_saves_neither_effect_nor_progress(store, client, run):
    def fail(pipe):
        pipe.decr("apples")
        raise KeyError

    with pytest.raises(KeyError):
        run(sell(store, fail))
    assert client.get("apples") == "10"
    assert known(store, run) == []


def test_handler_cannot_execute_the_transaction(store, client, run):
    async def execute(pipe):
        await pipe.decr("apples").execute()

    with pytest.raises(StoreError, match="queue commands only"):
        run(sell(store, execute))
    assert client.get("apples") == "10"

    async def leave(pipe):
        async with pipe:
            pipe.decr("apples")

    run(sell(store, leave))
    assert client.get("apples") == "9"


def test_handler_that_loses_its_lease_has_no_effect(store, client, run):
    async def taken_over(pipe):
        pipe.decr("apples")
        await store.lease([str(ORDERS)], "another", 10, force=True)

    with pytest.raises(LeaseLost):
        run(sell(store, taken_over))
    assert client.get("apples") == "10"
    assert known(store, run) == []


def test_lease_can_be_renewed_during_a_transaction(store, client, run):
    async def renewed(pipe):
        pipe.decr("apples")
        await store.lease([str(ORDERS)], "worker", 10)

    run(sell(store, renewed))
    assert client.get("apples") == "9"


def test_message_is_rejected_if_redis_refuses_a_command(store, client, run):
    with pytest.raises(Reject, match="WRONGTYPE"):
        run(sell(store, lambda pipe: pipe.decr("apples").lpush("apples", 1)))
    assert client.get("apples") == "9", "Redis undoes nothing"
    assert known(store, run) == [range(1)]


async def bill(store, handler):
    """A transaction with three records."""
    progress = Progress({ORDERS: [range(1)]}, ids=["order 1"])
    async with store.transaction(progress, await store.lease([str(ORDERS)], "worker", 10, force=True)) as pipe:
        progress.sent = [Entry(topic, None, b"1", "[]") for topic in ("invoices", "mails", "invoices")]
        handler(pipe)


def records(client):
    return [client.zcard(f"tautolog:{{shop}}:outbox:{topic}") for topic in ("invoices", "mails")]


@pytest.mark.parametrize("writes_too", [False, True])
def test_redis_that_takes_no_writes_executes_no_command_of_a_handler(store, client, run, writes_too):
    def handler(pipe):
        pipe.publish("dashboard", "sold")
        if writes_too:
            pipe.eval("return redis.call('DECR', KEYS[1])", 1, "apples")
        client.config_set("min-replicas-to-write", 1)

    async def scenario():
        client.config_resetstat()
        billing = asyncio.create_task(bill(store, handler))
        await until(lambda: billing.done() or "errorstat_NOREPLICAS" in client.info("errorstats"))
        client.config_set("min-replicas-to-write", 0)
        await billing

    with pytest.raises(StoreUnavailable):
        run(scenario())
    assert "cmdstat_publish" not in client.info("commandstats")
    assert (client.get("apples"), known(store, run), records(client)) == ("10", [], [0, 0])


@pytest.mark.parametrize("broken", ["place", "outbox", "outbox:mails", f"partition:{ORDERS}", "ids", "holds"])
@pytest.mark.parametrize("is_dead_letter", [False, True])
def test_failed_save_is_repeated_with_each_record_once(store, client, run, monkeypatch, caplog, broken, is_dead_letter):
    """A key of the wrong type lets the script fail before, among or after the records."""
    monkeypatch.setattr(module, "RETRY_SECONDS", 0.001)
    key = f"tautolog:{{shop}}:{broken}"

    def handler(pipe):
        pipe.decr("apples")
        if is_dead_letter:
            pipe.lpush("apples", 1)
        client.lpush(key, "of another program")

    async def scenario():
        client.config_resetstat()
        billing = asyncio.create_task(bill(store, handler))
        await until(
            lambda: billing.done() or client.info("commandstats").get("cmdstat_evalsha", {}).get("failed_calls", 0) > 4
        )
        client.delete(key)
        await billing

    with pytest.raises(Reject, match="one command of the handler") if is_dead_letter else contextlib.nullcontext():
        run(scenario())
    assert (client.get("apples"), known(store, run), run(store.seen(["order 1"]))) == ("9", [range(1)], {"order 1"})
    assert records(client) == [2, 1] or is_dead_letter
    assert "the offsets 0 to 0 of partition t1:0, but refuses to save them" in caplog.text


def test_repeated_save_ends_with_the_lease(store, client, run, caplog):
    def handler(pipe):
        pipe.decr("apples").lpush("tautolog:{shop}:place", "of another program")

    async def scenario():
        billing = asyncio.create_task(bill(store, handler))
        await until(lambda: "refuses to save" in caplog.text)
        await store.lease([str(ORDERS)], "another worker", 10, force=True)
        client.delete("tautolog:{shop}:place")
        await billing

    with pytest.raises(LeaseLost):
        run(scenario())
    assert (known(store, run), records(client)) == ([], [0, 0])
    assert "the next owner may repeat the handler's commands" in caplog.text


@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.parametrize("refuses", [False, True])
def test_replies_that_redis_py_cannot_convert_hide_no_result(empty_redis, client, run, caplog, protocol, refuses):
    def handler(pipe):
        pipe.decr("apples").lpush("newest", b"\x96\xe9").rpop("newest").zadd("ranking", {"Ada": 0.07}, incr=True)
        if refuses:
            pipe.lpush("apples", 1)

    async def scenario():
        async with open_store(f"{empty_redis.url}?protocol={protocol}", "shop") as store:
            await sell(store, handler)

    with pytest.raises(Reject, match="WRONGTYPE") if refuses else contextlib.nullcontext():
        run(scenario())
    assert (client.get("apples"), caplog.text) == ("9", "")


class Proxy:
    """A proxy that breaks the connection at the next `EXEC`: before Redis gets it, or before the answer comes back."""

    def __init__(self, port):
        self.port = port
        self.breaks = None
        self.connections = []

    async def __aenter__(self):
        self.server = await asyncio.start_server(self.connect, "127.0.0.1", 0)
        self.url = f"redis://127.0.0.1:{self.server.sockets[0].getsockname()[1]}"
        return self

    async def __aexit__(self, *_):
        self.server.close()
        await asyncio.gather(*self.connections)

    async def connect(self, reader, writer):
        self.connections.append(asyncio.current_task())
        upstream, redis = await asyncio.open_connection("127.0.0.1", self.port)
        answers = asyncio.create_task(self.copy(upstream, writer))
        while data := await reader.read(1 << 16):
            if self.breaks and b"EXEC" in data:
                if self.breaks == "after":
                    answers.cancel()
                    await asyncio.wait([answers])
                    redis.write(data)
                    await upstream.read(1 << 16)
                self.breaks = None
                break
            redis.write(data)
        answers.cancel()
        for end in (redis, writer):
            end.close()
            await end.wait_closed()

    async def copy(self, upstream, writer):
        while data := await upstream.read(1 << 16):
            writer.write(data)


@pytest.mark.parametrize(("breaks", "left"), [("before", "10"), ("after", "9")])
def test_lost_connection_during_exec_gives_a_definite_result(empty_redis, client, run, breaks, left):
    async def broken():
        async with Proxy(empty_redis.port) as proxy, open_store(proxy.url, "shop") as store:

            def handler(pipe):
                pipe.decr("apples")
                proxy.breaks = breaks

            try:
                await sell(store, handler)
            except StoreUnavailable:
                return False, (await store.load([ORDERS]))[ORDERS].finished
            return True, (await store.load([ORDERS]))[ORDERS].finished

    executed, finished = run(broken())
    assert client.get("apples") == left
    assert (executed, finished) == ((True, [range(1)]) if breaks == "after" else (False, []))


def test_failed_save_is_repeated_if_its_response_is_lost_too(empty_redis, client, run):
    async def scenario():
        async with Proxy(empty_redis.port) as proxy, open_store(proxy.url, "shop") as store:

            def handler(pipe):
                broken = "tautolog:{shop}:outbox:mails"
                pipe.decr("apples").set(broken, "of another program", px=50)
                proxy.breaks = "after"

            await bill(store, handler)
            return (await store.load([ORDERS]))[ORDERS].finished

    assert (run(scenario()), client.get("apples"), records(client)) == ([range(1)], "9", [2, 1])


def test_redis_with_key_eviction_is_refused(client, empty_redis, run):
    client.config_set("maxmemory-policy", "allkeys-lru")
    try:
        with pytest.raises(StoreError, match=r"maxmemory-policy allkeys-lru.*set it to noeviction"):
            run(open_store(empty_redis.url, "shop").open())
    finally:
        client.config_set("maxmemory-policy", "noeviction")


def test_unreachable_redis_gives_a_retriable_error(tmp_path, run):
    if server.find() is None:
        pytest.skip(server.MISSING)
    own = server.RedisServer(tmp_path, "--appendonly", "yes", "--appendfsync", "always").start()
    store = open_store(own.url, "shop")
    run(store.open())
    run(store.save(DONE))
    own.kill()
    with pytest.raises(StoreUnavailable, match=f"Redis at 127.0.0.1:{own.port}"):
        run(store.save(DONE))
    own.start()
    assert known(store, run) == [range(1)]
    run(store.close())
    own.stop()


@pytest.fixture
def restartable(tmp_path, run):
    """A server that restarts from its last `SAVE`, a store in it, and the lease of a worker with "inbox"."""
    if server.find() is None:
        pytest.skip(server.MISSING)
    own = server.RedisServer(tmp_path).start()
    store = open_store(own.url, "shop")
    run(store.open())
    yield own, store, run(store.lease([str(ORDERS)], "worker", 60, force=True))
    run(store.close())
    own.stop()


async def book(store, held, offset):
    async with store.transaction(Progress({ORDERS: [range(offset, offset + 1)]}), held) as pipe:
        pipe.rpush("booked", offset)


async def restart(own, store):
    """The event loop sees the end of the idle connections, so redis-py replaces them without an error."""
    await asyncio.to_thread(own.kill)
    await asyncio.to_thread(own.start)
    if redis.__version__ == "5.0.1":  # this one fails once, which a worker waits out
        with contextlib.suppress(StoreUnavailable):
            await store.seen(["any"])


@pytest.mark.parametrize("first_call", ["transaction", "save", "renewal"])
def test_older_snapshot_takes_no_write_until_the_partition_is_opened_again(restartable, run, first_call):
    own, store, held = restartable
    run(book(store, held, 0))
    own.ask("SAVE")
    run(book(store, held, 1))
    run(restart(own, store))
    if first_call == "renewal":
        assert run(store.lease(held, "worker", 60)) == {}
    else:
        call = book(store, held, 2) if first_call == "transaction" else store.save(Progress({ORDERS: [range(2)]}), held)
        with pytest.raises(LeaseLost, match="has lost writes"):
            run(call)
    assert run(store.lease(held, "worker", 60)) == {}
    assert known(store, run) == [range(1)]
    run(book(store, run(store.lease(held, "worker", 60, force=True)), 1))
    assert own.ask("LRANGE", "booked", 0, -1) == ["0", "1"]


def test_complete_snapshot_keeps_the_lease_of_concurrent_transactions(restartable, run):
    own, store, held = restartable

    async def book_all(offsets):
        await asyncio.gather(*(book(store, held, offset) for offset in offsets), store.lease(held, "worker", 60))

    run(book_all(range(50)))
    own.ask("SAVE")
    run(restart(own, store))
    run(book_all(range(50, 100)))
    assert run(store.lease(held, "worker", 60)) == held
    assert known(store, run) == [range(100)]


def test_loss_of_a_transaction_whose_response_was_lost_is_noticed(restartable, run):
    own, _, _ = restartable

    async def scenario():
        async with Proxy(own.port) as proxy, open_store(proxy.url, "shop") as store:
            held = await store.lease([str(ORDERS)], "next worker", 60, force=True)
            await book(store, held, 0)
            own.ask("SAVE")
            proxy.breaks = "after"
            await book(store, held, 1)
            await restart(own, store)
            with pytest.raises(LeaseLost, match="has lost writes"):
                await until(lambda: passes(store.save(Progress({ORDERS: [range(2)]}), held)))

    async def passes(call):
        with contextlib.suppress(StoreUnavailable):  # the proxy has kept the connections
            await call
            return True
        return False

    run(scenario())


def test_large_offsets_stay_exact(store, run):
    top = 1 << 52
    run(store.save(Progress({ORDERS: [range(top, top + 1)]}, attempts={ORDERS: {top + 3: 1}})))
    run(store.save(Progress({ORDERS: [range(top + 2, top + 3)]})))
    assert run(store.load([ORDERS]))[ORDERS] == Known([range(top, top + 1), range(top + 2, top + 3)], {top + 3: 1})


def test_an_id_takes_at_most_12_bytes(store, client, run):
    before = client.info("memory")["used_memory_dataset"], client.info("memory")["used_memory"]
    for start in range(0, 100_000, 1000):
        run(store.save(Progress(ids=[f"order {number}" for number in range(start, start + 1000)])))
    assert (client.info("memory")["used_memory"] - before[1]) / 100_000 <= 12
    assert run(store.seen([f"order {number}" for number in range(99_000, 101_000)])) == {
        f"order {number}" for number in range(99_000, 100_000)
    }


def test_transaction_sends_its_script_without_comments_and_indentation(store, client, run):
    run(sell(store))
    before = client.info("stats")["total_net_input_bytes"]
    run(sell(store))
    assert client.info("stats")["total_net_input_bytes"] - before < 10_000


def test_concurrent_save_and_lookup_of_ids_are_one_call(store, client, run):
    async def scenario():
        retrying = RetryingStore(store)
        return await asyncio.gather(retrying.save_ids(["a"], {}, join=True), retrying.seen(["b"], join=True))

    run(scenario())  # loads the script
    client.config_resetstat()
    assert run(scenario()) == [None, set()]
    assert client.info("commandstats")["cmdstat_evalsha"]["calls"] == 1


def test_no_call_gets_a_connection_that_is_being_closed(store, run):
    async def scenario():
        for turns in range(10):
            await asyncio.gather(*(store.seen(["order"]) for _ in range(5)))
            doubt = asyncio.create_task(store._primary.doubt(store._primary.latest))
            for _ in range(turns):
                await asyncio.sleep(0)
            assert await store.seen(["order"]) == set()
            await doubt

    run(scenario())
