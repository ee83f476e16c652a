"""A key that waits keeps only its offsets, and stops no other key below the limits."""

from __future__ import annotations

import asyncio
import logging
from collections import Counter

import pytest
from aiokafka import AIOKafkaProducer, TopicPartition
from aiokafka.admin import AIOKafkaAdminClient, RecordsToDelete

from support.sizes import seeds, sweep
from support.worker_world.tenants import Tenants
from tautolog.testing import simulated
from tautolog.worker.partition import assigned, offsets
from tautolog.worker.partition.parking import Parked
from tautolog.worker.reading import reading
from tautolog.worker.reading.backlog import Backlog
from tautolog.worker.sending.own_stores import DEFAULT_STORE

pytestmark = pytest.mark.slow


@pytest.mark.quick("count")
@pytest.mark.parametrize(
    ("room", "padding"), [({"in_flight": 20}, 0), ({"in_flight_bytes": 100_000}, 2000)], ids=["count", "bytes"]
)
@simulated(seeds=1, faults=())
async def test_tenant_that_waits_stops_no_other_and_catches_up_in_order(world, room, padding):
    tenants = await Tenants.create(world, down={"down"})
    await tenants.send(["down"] * 200, padding)
    tenants.start(**room)
    await tenants.send(["healthy"] * 5, padding)
    assert await world.until(lambda: len(tenants.done) == 5, 10)
    await asyncio.sleep(2)
    assert (tenants.metric("lag"), tenants.metric("runnable_lag"), tenants.stops()) == (200, 0, [])
    await tenants.recover(world)
    assert tenants.done[5:] == list(range(200))
    await asyncio.sleep(2)
    assert [(sample.labels["topic"], sample.value) for sample in tenants.samples("finished")] == [("orders", 205)]


@simulated(seeds=1, faults=())
async def test_short_retries_and_queues_with_room_cost_no_second_fetch(world, monkeypatch):
    parked = []
    monkeypatch.setattr(Parked, "put_first", lambda _, key, _messages: parked.append(key))
    tenants = await Tenants.create(world, down={"down"}, delay=0.5)
    await tenants.send(["down"] * 100)
    tenants.start(in_flight=20)
    assert await world.until(lambda: tenants.failures["down"] == 3, 10)
    assert parked == []
    await tenants.recover(world)
    tenants.down, tenants.delay = {"down"}, 5
    await tenants.send(["down"] * 15)
    assert await world.until(lambda: tenants.failures["down"] == 5, 10)
    assert parked == []
    await tenants.recover(world)


@simulated(seeds=1, faults=())
async def test_key_whose_attempts_run_into_a_timeout_waits_during_them(world):
    tenants = await Tenants.create(world, down={"down"}, delay=0.01)
    tenants.seconds["down"] = 20
    await tenants.send(["down"] * 100 + ["healthy"])
    tenants.start(in_flight=20)
    assert await world.until(lambda: tenants.done, 30)
    await asyncio.sleep(2)
    assert tenants.metric("runnable_lag") == 1, "only its running message"


@simulated(seeds=1, faults=())
async def test_status_names_a_key_that_is_only_slow_and_fills_its_partition(world):
    tenants = await Tenants.create(world, down=set())
    tenants.seconds["slow"] = 1
    await tenants.send(["slow"] * 100 + ["healthy"])
    tenants.start(in_flight=20)
    await asyncio.sleep(5)
    assert tenants.vitals().status.waits == {"orders-0": "the handler of the key slow, whose messages fill its memory"}


@simulated(seeds=1, faults=())
async def test_slow_key_that_catches_up_does_not_keep_the_room_of_a_quick_one(world):
    tenants = await Tenants.create(world, down={"slow", "quick"})
    await tenants.send(["slow"] * 100 + ["quick"] * 100 + ["healthy"])
    tenants.start(in_flight=20)
    assert await world.until(lambda: tenants.done, 10)
    tenants.seconds["slow"], tenants.down = 5, {"quick"}
    assert await world.until(lambda: 0 in tenants.done, 20)
    tenants.down = set()
    assert await world.until(lambda: 199 in tenants.done, 10)


@simulated(seeds=1, faults=())
async def test_many_keys_share_their_fetches_and_a_next_owner_fetches_nothing_finished(world, monkeypatch):
    keys = [f"down-{number}" for number in range(20)]
    tenants = await Tenants.create(world, down=set(keys), store=(await world.redis()).url)
    await tenants.send(keys * 30 + ["healthy"] * 1000, 500)
    fetched, add = [], Backlog.add
    monkeypatch.setattr(Backlog, "add", lambda *given: fetched.append(len(given[1])) or add(*given))
    settings = {"in_flight": 400, "kafka": {"max_partition_fetch_bytes": 20_000}}
    tenants.start(**settings)
    assert await world.until(lambda: len(tenants.done) == 1000, 20)
    await asyncio.sleep(1)
    tenants.workers[-1].stop()
    await asyncio.sleep(2)
    fetched.clear()
    tenants.start("next", **settings)
    await tenants.send(["healthy"])
    assert await world.until(lambda: len(tenants.done) == 1001, 20)
    assert sum(fetched) < 700 * 520
    fetched.clear()
    await tenants.recover(world)
    assert sum(fetched) < 4 * 600 * 520
    assert len(tenants.done) == 1601
    assert tenants.is_in_order()


LIMITS = {
    "default store": (DEFAULT_STORE, ["down"] * 60 + ["healthy"] * 150, "finished", "store="),
    "memory": ("memory:", ["down"] * 60 + ["healthy"] * 150, "finished", "100 later messages have finished"),
    "gaps": (None, ["down", "healthy"] * 150, "gaps", "40 gaps"),
    "waiting": (None, ["down"] * 400 + ["healthy"] * 150, "waiting", "300 messages wait"),
    "keys": (None, ["down", *(f"down-{number}" for number in range(40)), *["healthy"] * 150], "in_flight", "in_flight"),
}


@pytest.fixture
def low_limits(monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(assigned, "MAX_PASSED", 100)
    monkeypatch.setattr(assigned, "MAX_GAPS", 40)
    monkeypatch.setattr(reading, "MAX_PARKED", 300)
    monkeypatch.setattr(offsets, "MAX_UNFOLDED", 30)


@pytest.mark.usefixtures("low_limits")
@pytest.mark.parametrize("case", LIMITS)
@simulated(seeds=1, faults=())
async def test_partition_stops_at_a_limit_says_so_and_goes_on_afterwards(world, case, caplog):
    store, keys, limit, words = LIMITS[case]
    tenants = await Tenants.create(world, down=set(keys) - {"healthy"}, store=store or (await world.redis()).url)
    await tenants.send(keys)
    tenants.start(in_flight=20)
    await asyncio.sleep(20)
    assert len(tenants.done) in {"finished": range(100, 130), "gaps": range(39, 50)}.get(limit, [0])
    assert (tenants.stops(), tenants.metric("runnable_lag")) == ([(limit, "down")], 0)
    wait = tenants.vitals().status.waits["orders-0"]
    assert wait.startswith("the key down, and has stopped")
    assert words in wait
    assert wait in caplog.text
    assert "orders-0 offset 0 (key down) failed" in caplog.text
    await tenants.recover(world)
    await asyncio.sleep(2)
    assert (len(tenants.done), tenants.is_in_order(), tenants.stops()) == (len(keys), True, [])


@pytest.mark.usefixtures("low_limits")
@pytest.mark.parametrize(("has_store", "limit", "passing"), [(True, "gaps", 40), (False, "finished", 100)])
@simulated(seeds=1, faults=())
async def test_key_that_catches_up_beside_one_that_waits_keeps_to_the_limits(
    world, monkeypatch, has_store, limit, passing
):
    tenants = await Tenants.create(world, down={"down", "back"})
    if has_store:
        tenants.store = (await world.redis()).url
    else:
        monkeypatch.setattr(assigned, "MAX_GAPS", 1000)
    await tenants.send(["down", "back"] * 140 + ["healthy"])
    tenants.start(in_flight=20)
    assert await world.until(lambda: tenants.done, 10)
    tenants.down = {"down"}
    await asyncio.sleep(15)
    assert passing - 1 <= len(tenants.done) <= passing + 20
    assert tenants.stops() == [(limit, "down")]
    await tenants.recover(world)


@pytest.mark.usefixtures("low_limits")
@simulated(seeds=1, faults=())
async def test_named_store_lifts_the_limit_and_gets_no_gap_for_a_marker(world):
    tenants = await Tenants.create(world, down={"down"}, store=(await world.redis()).url)
    await tenants.send(["down"])
    async with AIOKafkaProducer(bootstrap_servers=tenants.bootstrap, transactional_id="shop") as producer:
        for _ in range(60):
            async with producer.transaction():
                await tenants.send(["healthy"] * 3, producer=producer)
    tenants.start(in_flight=20)
    assert await world.until(lambda: len(tenants.done) == 180, 10)
    await asyncio.sleep(1)
    assert len(await tenants.stored_ranges()) < 20


@pytest.mark.parametrize("is_noticed_by_a_fetch", [False, True])
@simulated(seeds=1, faults=())
async def test_waiting_messages_that_retention_deletes_are_counted(world, caplog, monkeypatch, is_noticed_by_a_fetch):
    if is_noticed_by_a_fetch:
        monkeypatch.setattr(reading, "END_SECONDS", 1000)
    tenants = await Tenants.create(world, down={"down"})
    await tenants.send(["down", "healthy"] * 100)
    tenants.start(in_flight=20)
    assert await world.until(lambda: len(tenants.done) == 100, 10)
    admin = AIOKafkaAdminClient(bootstrap_servers=tenants.bootstrap)
    await admin.start()
    await admin.delete_records({TopicPartition("orders", 0): RecordsToDelete(100)})
    await admin.close()
    await asyncio.sleep(3)
    assert tenants.metric("deleted") == (0 if is_noticed_by_a_fetch else 49)
    tenants.down = set()
    assert await world.until(lambda: tenants.metric("lag") == 0, 20)
    assert (tenants.done[100:], tenants.metric("deleted")) == ([0, *range(100, 200, 2)], 49)
    (line,) = [record.getMessage() for record in caplog.records if "deleted" in record.getMessage()]
    assert line.startswith("orders-0: 49 messages below offset 100 were deleted while their keys waited")


@simulated(seeds=1, faults=())
async def test_compaction_leaves_each_waiting_key_its_last_message(world):
    cluster = await world.kafka(1)
    eager = {"cleanup.policy": "compact", "segment.ms": "1000", "min.cleanable.dirty.ratio": "0"}
    await cluster.create_topic("orders", 1, eager)
    tenants = Tenants(world, cluster.bootstrap, 1, down={"down", "other"})
    await tenants.send(["down", "other"] * 50 + ["healthy"])
    tenants.start(in_flight=20)
    assert await world.until(lambda: tenants.done, 10)
    await asyncio.sleep(2)
    await tenants.send(["next segment"])
    await asyncio.sleep(40)
    tenants.down = set()
    assert await world.until(lambda: tenants.metric("lag") == 0, 20)
    assert (sorted(tenants.done), tenants.is_in_order()) == ([0, 1, 98, 99, 100, 101], True)


@sweep()
@pytest.mark.parametrize(
    ("options", "delay_ms"),
    [({"delayed": True}, 2000), ({"delayed": True}, 0), ({"wait_on": ConnectionError, "first_delay": 4}, 0)],
    ids=["due topic", "beside delays", "dependency"],
)
@simulated(seeds=1, faults=())
async def test_delayed_messages_and_those_that_wait_for_a_dependency_are_parked(world, options, delay_ms):
    tenants = await Tenants.create(world, down={"down"}, **options)
    await tenants.send(["down"] * 100 + ["healthy"], delay_ms=delay_ms)
    tenants.start(in_flight=20)
    assert await world.until(lambda: tenants.done == [100], 30)
    await tenants.recover(world)
    assert tenants.done[1:] == list(range(100))


@sweep()
@pytest.mark.parametrize("guarantee", ["at-least-once", "lease", "inbox", "transactional"])
@simulated(seeds=seeds(1, 10))
async def test_waiting_keys_under_faults_kills_freezes_and_rebalances(world, guarantee, caplog):
    """The faults of the seed hit brokers, workers and Redis. Besides, the test itself ends, freezes and adds a worker."""
    caplog.set_level(logging.ERROR, "tautolog.worker")
    down = {"down-1", "down-2", "down-3"}
    store = (await world.redis()).url
    tenants = await Tenants.create(world, brokers=3, partitions=2, down=down, store=store)
    settings = {
        "guarantee": guarantee,
        "in_flight": 20 if guarantee == "transactional" else 8,
        "stop_seconds": 2,
        "kafka": {"session_timeout_ms": 6000, "heartbeat_interval_ms": 1000},
    }
    for host in ("worker-1", "worker-2"):
        tenants.start(host, **settings)

    async def disturb():
        world.host("worker-1").kill()
        await traffic()
        world.host("worker-1").restart()
        world.host("worker-2").pause()
        await traffic()
        world.host("worker-2").resume()

    async def traffic():
        await tenants.send([*sorted(down) * 8, "healthy-1", "healthy-2"])
        await asyncio.sleep(8)

    await traffic()
    await disturb()
    tenants.start("worker-3", **settings)
    await traffic()
    await world.healed()
    healthy = {number for number, key in enumerate(tenants.sent) if key not in down}
    assert await world.until(lambda: healthy <= set(tenants.done), 120), "the healthy keys have passed"
    tenants.seconds |= dict.fromkeys(down, 0.4)
    tenants.down = set()
    await disturb()
    await tenants.recover(world, 240)
    assert tenants.is_in_order()
    if guarantee in {"inbox", "transactional"}:
        await asyncio.sleep(15)
        assert Counter(await tenants.effects(guarantee)) == Counter(range(len(tenants.sent)))
