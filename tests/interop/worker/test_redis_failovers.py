"""The Redis store follows its data to another server, waits out passing errors, and names what it refuses."""

from __future__ import annotations

import asyncio
import gc
import socket
from contextlib import closing, suppress

import pytest
import trustme
from redis.crc import key_slot

from support.served import wait_for
from support.servers import redis_setups
from support.sizes import matrix, size
from support.workers import Environment, running, until
from tautolog.local.ports import free_port
from tautolog.worker.store import LeaseLost, Partition, Progress, StoreError, StoreUnavailable, open_store

ORDERS = Partition("t1", 0)
SLOT = key_slot(b"shop")
CLUSTERS = ["redis-cluster", *size([], ["valkey-cluster"])]


async def sell(store, offset, key="{shop}:sold"):
    async with store.transaction(Progress({ORDERS: [range(offset, offset + 1)]}), {}) as pipe:
        pipe.rpush(key, offset)


def sold(server, key="{shop}:sold"):
    return [int(one) for one in server.ask("LRANGE", key, 0, -1)]


async def passes(call):
    with suppress(StoreUnavailable):
        await call
        return True
    return False


async def refused(store, code):
    try:
        await store.save(Progress(ids=["a"]))
    except StoreUnavailable as error:
        return f"({code})" in str(error)
    return False


def begin_move(source, target, slot, count):
    target.ask("CLUSTER", "SETSLOT", slot, "IMPORTING", source.id)
    source.ask("CLUSTER", "SETSLOT", slot, "MIGRATING", target.id)
    keys = sorted(source.ask("CLUSTER", "GETKEYSINSLOT", slot, 1000))[:count]
    source.ask("MIGRATE", "127.0.0.1", target.port, "", 0, 5000, "KEYS", *keys)


def end_move(source, target, slot):
    while keys := source.ask("CLUSTER", "GETKEYSINSLOT", slot, 1000):
        source.ask("MIGRATE", "127.0.0.1", target.port, "", 0, 5000, "KEYS", *keys)
    for node in (target, source):
        node.ask("CLUSTER", "SETSLOT", slot, "NODE", target.id)


def replicated(primary, replica):
    sent = primary.ask("INFO", "replication")["master_repl_offset"]
    state = replica.ask("INFO", "replication")
    return state.get("master_link_status") == "up" and state["slave_repl_offset"] >= sent


@pytest.mark.parametrize("kind", CLUSTERS)
def test_store_waits_while_its_slot_is_divided_and_follows_it(kind, tmp_path):
    async def scenario(setup):
        async with open_store(setup.url, "shop") as store:
            await sell(store, 0)
            await store.save(Progress(ids=["a"]))
            with pytest.raises(StoreError, match=r"needs the hash tag \{shop\}.*nothing was written"):
                await sell(store, 1, "on-this-node")
            begin_move(setup.primary, setup.other, SLOT, 1)
            for call in (store.seen(["a"]), store.save(Progress(ids=["b"])), sell(store, 1)):
                assert not await passes(call)
            end_move(setup.primary, setup.other, SLOT)
            await until(lambda: passes(sell(store, 1)))
            with pytest.raises(StoreError, match="needs the hash tag"):
                await sell(store, 2, "on-the-other-node")
            assert await store.seen(["a", "b"]) == {"a"}
            assert (await store.load([ORDERS]))[ORDERS].finished == [range(2)]
        with pytest.raises(StoreError, match=r"give redis\+cluster://"):
            async with open_store(setup.primary.url, "shop") as plain:
                await plain.seen(["a"])

    with redis_setups.running(kind, tmp_path) as setup:
        asyncio.run(asyncio.wait_for(scenario(setup), 60))
        assert sold(setup.other) == [0, 1]
        assert setup.primary.ask("DBSIZE") == 0


def fail_over_by_hand(setup, _group):
    """The old primary stays up, and accepts writes until Sentinel reaches it."""
    wait_for(lambda: [one for one in setup.guide.client().sentinel_slaves("main") if one["flags"] == "slave"])
    setup.guide.ask("SENTINEL", "FAILOVER", "main")
    wait_for(lambda: setup.guide.client().sentinel_master("main")["port"] == setup.other.port)
    return setup.other


def kill_primary(setup, _group):
    wait_for(lambda: [one for one in setup.guide.client().sentinel_slaves("main") if one["flags"] == "slave"])
    wait_for(lambda: replicated(setup.primary, setup.other))
    setup.primary.kill()
    return setup.other


def move_slot(setup, group):
    begin_move(setup.primary, setup.other, key_slot(group.encode()), 1)
    end_move(setup.primary, setup.other, key_slot(group.encode()))
    return setup.other


def kill_node(setup, _group):
    setup.other.ask("CLUSTER", "REPLICATE", setup.primary.id)
    wait_for(lambda: replicated(setup.primary, setup.other))
    setup.primary.kill()
    setup.other.ask("CLUSTER", "FAILOVER", "TAKEOVER")
    return setup.other


@pytest.mark.parametrize("product", size(["redis"], ["redis", "valkey"]))
@pytest.mark.parametrize(
    ("form", "fault"), [("sentinel", kill_primary), *size([], [("cluster", move_slot), ("cluster", kill_node)])]
)
def test_worker_has_each_effect_once_after_a_failover(broker, tmp_path, product, form, fault):
    env = Environment(broker.bootstrap)
    key, successor = f"{{{env.group}}}:sold", []

    async def committed():
        return await env.committed() == {0: 40}

    async def scenario(setup):
        await env.create()
        await env.send(*((b"key", b"") for _ in range(40)))
        worker = env.worker(guarantee="inbox", store=setup.url)

        @worker.on(env.topic, retries=0)
        async def book(order):
            order.transaction.rpush(key, order.offset)
            if order.offset == 20 and not successor:
                successor.append(await asyncio.to_thread(fault, setup, env.group))

        async with running(worker):
            await until(committed)

    with redis_setups.running(f"{product}-{form}", tmp_path) as setup:
        asyncio.run(scenario(setup))
        assert sold(successor[0], key) == list(range(40))


@pytest.mark.parametrize("kind", CLUSTERS)
def test_store_finds_the_next_primary_when_all_nodes_of_its_url_are_gone(kind, tmp_path):
    async def scenario(setup):
        async with open_store(f"redis+cluster://127.0.0.1:{setup.primary.port}", "shop") as store:
            await sell(store, 0)
            await until(lambda: replicated(setup.primary, setup.other))
            setup.primary.kill()
            setup.other.ask("CLUSTER", "FAILOVER", "TAKEOVER")
            await until(lambda: passes(sell(store, 1)))

    with redis_setups.running(kind, tmp_path, "--cluster-node-timeout", "4000") as setup:
        setup.other.ask("CLUSTER", "REPLICATE", setup.primary.id)
        wait_for(lambda: replicated(setup.primary, setup.other))
        setup.primary.ask("SET", "any", "write")  # a cluster names a replica only when it has copied something
        wait_for(lambda: setup.other.id in str(setup.primary.ask("CLUSTER", "SLOTS")))
        asyncio.run(scenario(setup))
        assert sold(setup.other) == [0, 1]


@pytest.mark.parametrize("kind", ["redis-sentinel", *size([], ["valkey-sentinel"])])
def test_store_leaves_a_primary_that_sentinel_has_replaced(kind, tmp_path):
    async def scenario(setup):
        async with open_store(setup.url.replace("//", f"//127.0.0.1:{free_port()},"), "shop") as store:
            await sell(store, 0)
            held = await store.lease(["x"], "worker", 60)
            await until(lambda: replicated(setup.primary, setup.other))
            with pytest.raises(StoreUnavailable, match="another primary"):  # noqa: PT012  # the failover is in the block
                async with store.transaction(Progress({ORDERS: [range(1, 2)]}), {}) as pipe:
                    pipe.rpush("{shop}:sold", 1)
                    await asyncio.to_thread(fail_over_by_hand, setup, "shop")
                    setup.other.ask("HSET", f"tautolog:{{shop}}:partition:{ORDERS}", "open", "1")
                    await until(lambda: is_open(store))
            setup.guide.kill()
            with pytest.raises(LeaseLost):
                await store.save(Progress({ORDERS: [range(9)]}), held)
            await sell(store, 1)

    async def is_open(store):
        return (await store.load([ORDERS]))[ORDERS].open

    with redis_setups.running(kind, tmp_path) as setup:
        asyncio.run(scenario(setup))
        assert sold(setup.other) == [0, 1]


def test_effects_that_a_failover_has_lost_are_made_again(broker, tmp_path):
    env, faults = Environment(broker.bootstrap), [10, 20]

    async def committed(offset):
        return await env.committed() == {0: offset}

    async def scenario(setup):
        await env.create()
        await env.send(*((b"key", b"") for _ in range(30)))
        worker = env.worker(guarantee="inbox", store=setup.url)

        @worker.on(env.topic, retries=0)
        async def book(order):
            order.transaction.rpush("{shop}:sold", order.offset)
            if faults and order.offset == faults[0]:
                await until(lambda: committed(order.offset))
                if faults.pop(0) == 10:
                    await until(lambda: replicated(setup.primary, setup.other))
                    setup.other.ask("REPLICAOF", "NO", "ONE")
                else:
                    setup.guide.ask("SENTINEL", "REMOVE", "main")
                    setup.guide.ask("SENTINEL", "MONITOR", "main", "127.0.0.1", setup.other.port, 1)
                    setup.primary.kill()

        async with running(worker):
            await until(lambda: committed(30))

    with redis_setups.running("redis-sentinel", tmp_path) as setup:
        asyncio.run(scenario(setup))
        assert sold(setup.other) == list(range(30))


def test_new_primary_grants_no_token_that_the_old_one_has_granted(tmp_path):
    async def token(server, owner):
        async with open_store(server.url, "shop") as store:
            return (await store.lease(["orders"], owner, 60, force=True))["orders"]

    with redis_setups.running("redis-sentinel", tmp_path) as setup:
        setup.guide.kill()
        first = asyncio.run(token(setup.primary, "first"))
        wait_for(lambda: replicated(setup.primary, setup.other))
        setup.other.ask("REPLICAOF", "NO", "ONE")
        lost = asyncio.run(token(setup.primary, "second"))
        assert first + 1 == lost < asyncio.run(token(setup.other, "third"))


def test_failover_behind_one_address_is_followed(tmp_path):
    """Old connections stay with the demoted server, as with a DNS name or a load balancer."""

    async def copy(reader, writer):
        with closing(writer), suppress(OSError):
            while data := await reader.read(1 << 16):
                writer.write(data)

    async def scenario(behind, new):
        async def connect(reader, writer):
            connections.append(asyncio.current_task())
            answers, requests = await asyncio.open_connection("127.0.0.1", behind.port)
            await asyncio.gather(copy(reader, requests), copy(answers, writer))

        connections = []
        with closing(await asyncio.start_server(connect, "127.0.0.1", 0)) as proxy:
            async with open_store(f"redis://127.0.0.1:{proxy.sockets[0].getsockname()[1]}", "shop") as store:
                await store.save(Progress(ids=["a"]))
                behind.ask("REPLICAOF", "127.0.0.1", free_port())
                behind = new
                with pytest.raises(StoreUnavailable, match="READONLY"):
                    await store.save(Progress(ids=["b"]))
                await sell(store, 0)
        await asyncio.gather(*connections)

    with redis_setups.running("redis", tmp_path) as setup:
        new = setup.start("new")
        asyncio.run(scenario(setup.primary, new))
        assert sold(new) == [0]


@pytest.mark.parametrize("script", [False, True])
@pytest.mark.parametrize(("kind", "code"), matrix(["redis", "valkey"], ["OOM", "NOREPLICAS", "READONLY", "MASTERDOWN"]))
def test_passing_error_is_waited_out(setups, kind, code, script):
    server = setups(kind).primary
    demote = ("REPLICAOF", "127.0.0.1", free_port())
    causes = {
        "OOM": [("CONFIG", "SET", "maxmemory", 1)],
        "NOREPLICAS": [("CONFIG", "SET", "min-replicas-to-write", 1)],
        "READONLY": [demote],
        "MASTERDOWN": [("CONFIG", "SET", "replica-serve-stale-data", "no"), demote],
    }

    def heal():
        server.ask("REPLICAOF", "NO", "ONE")
        for name, value in {"maxmemory": 0, "min-replicas-to-write": 0, "replica-serve-stale-data": "yes"}.items():
            server.ask("CONFIG", "SET", name, value)

    async def transaction(store, commands):
        async with store.transaction(Progress({ORDERS: [range(1)]}), {}) as pipe:
            if script:
                pipe.eval("return redis.call('RPUSH', KEYS[1], 0)", 1, "{shop}:sold")
            else:
                pipe.rpush("{shop}:sold", 0)
            for command in commands:
                server.ask(*command)

    async def scenario():
        async with open_store(server.url, "shop") as store:
            server.ask("CONFIG", "RESETSTAT")
            waiting = asyncio.create_task(passes(transaction(store, causes[code])))
            await until(lambda: server.ask("INFO", "errorstats").keys() - {"errorstat_ERR"})
            await until(lambda: refused(store, code))
            heal()
            assert not await waiting
            await transaction(store, [])

    try:
        asyncio.run(scenario())
    finally:
        heal()
    assert sold(server) == [0]


@pytest.mark.parametrize("kind", ["redis", "valkey"])
def test_long_script_and_failed_snapshot_are_waited_out(kind, tmp_path):
    async def scenario(server):
        async with open_store(server.url, "shop") as store:
            with socket.create_connection(("127.0.0.1", server.port)) as busy, server.client() as other:
                other.ping()  # a busy server refuses parts of the handshake
                busy.sendall(b'EVAL "while true do end" 0\r\n')
                await until(lambda: refused(store, "BUSY"))
                other.script_kill()
            await until(lambda: passes(store.save(Progress(ids=["a"]))))
            (tmp_path / "primary" / "dump.rdb").mkdir()
            server.ask("CONFIG", "SET", "save", "3600 1")
            server.ask("BGSAVE")
            await until(lambda: refused(store, "MISCONF"))
            server.ask("CONFIG", "SET", "save", "")
            await sell(store, 0)

    with redis_setups.running(kind, tmp_path, "--lua-time-limit", "1") as setup:
        asyncio.run(scenario(setup.primary))
        assert sold(setup.primary) == [0]


def test_arguments_of_a_handler_do_not_make_an_error_passing(setups):
    async def scenario():
        async with open_store(setups("redis").url, "shop") as store, store.transaction(Progress(), {}) as pipe:
            pipe.execute_command("SETT", "state", "BUSY now")

    with pytest.raises(StoreError, match="refused a command"):
        asyncio.run(scenario())


async def use(url):
    async with open_store(url, "shop") as store:
        await sell(store, 0)


@pytest.mark.filterwarnings(
    "ignore:.*_SelectorTransport.__del__"
)  # redis-py does not wait until a refused TLS login is closed
@pytest.mark.parametrize("form", ["sentinel", "cluster"])
def test_password_and_tls(form, tmp_path):
    authority, ca, pem = trustme.CA(), str(tmp_path / "ca.pem"), str(tmp_path / "server.pem")
    authority.cert_pem.write_to_path(ca)
    authority.issue_cert("127.0.0.1").private_key_and_cert_chain_pem.write_to_path(pem)
    options = ["--tls-cert-file", pem, "--tls-key-file", pem, "--tls-ca-cert-file", ca, "--tls-auth-clients", "no"]
    options += ["--tls-replication", "yes", "--tls-cluster", "yes", "--requirepass", "se/cret"]
    options += ["--masterauth", "se/cret"]
    access = {"ssl": True, "ssl_ca_certs": ca, "password": "se/cret"}
    with redis_setups.running(f"redis-{form}", tmp_path, *options, access=access) as setup:
        url = setup.url.replace("redis", "rediss").replace("//", "//:se%2Fcret@") + f"?ssl_ca_certs={ca}"
        url += "&sentinel_password=se%2Fcret" * (form == "sentinel")
        asyncio.run(use(url))
        assert sold(setup.primary) == [0]
        wrong = {url.replace(":se%2F", ":no"): "login", url.replace(ca, ""): "certificate verify failed"}
        if form == "sentinel":
            wrong |= {url.replace("=se%2F", "=no"): "sentinel_password", url.replace("/main", "/x"): "no service 'x'"}
        for one, text in wrong.items():
            with pytest.raises(StoreError, match=text) as caught:
                asyncio.run(use(one))
            assert "cret" not in str(caught.value)
            assert "certificate" in text or not isinstance(caught.value, StoreUnavailable)
    del caught
    gc.collect()  # or the warning comes in another test


@pytest.mark.parametrize(
    ("url", "text"),
    [
        ("redis://:secret/secret@127.0.0.1", "percent-encode"),
        ("redis://127.0.0.1/shop?password=secret", "is not redis://HOST:PORT/DB"),
        ("redis://:secret@127.0.0.1?timeouts=1", "check the option timeouts"),
        ("redis+sentinel://:secret@127.0.0.1", "SERVICE/DB"),
        ("redis+sentinel://:secret/secret@127.0.0.1/main", "percent-encode"),
        ("redis+sentinel://127.0.0.1,/main?sentinel_password=secret", "SERVICE/DB"),
        ("redis+cluster://:secret@127.0.0.1:port", "HOST:PORT,HOST:PORT"),
        ("redis+cluster://:secret@[::1]:1,[::1]:2/3", "only database 0"),
    ],
)
def test_wrong_url_is_refused_without_its_password(url, text):
    with pytest.raises(StoreError, match=text) as caught:
        open_store(url, "shop")
    assert "secret" not in str(caught.value)


def test_group_without_a_hash_tag_is_refused_in_a_cluster():
    with pytest.raises(StoreError, match="name of the group"):
        open_store("redis+cluster://127.0.0.1", "}shop")
