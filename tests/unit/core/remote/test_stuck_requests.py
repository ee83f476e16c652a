"""A request that the store refuses, or never answers, holds back nothing else."""

import pytest

from support.tiered.tiered_cluster import TIERED, TOPIC, TieredCluster, value_of
from tautolog.core.remote import deletions, keys, removals, sweeps, upkeep
from tautolog.core.remote.objects import decode_state
from tautolog.core.remote.slots import STUCK_MS
from tautolog.core.runtime.node import StoreCall
from tautolog.core.runtime.store_calls import Delete, ListObjects, Put
from tautolog.protocol.messages.delete_topics import DeleteTopicsRequest, DeleteTopicState
from tautolog.sim import requests

pytestmark = pytest.mark.slow


def paths(request):
    return request.keys if isinstance(request, Delete) else [request[0]]


def refuse(world, applies):
    world.store.fails = lambda request: any(map(applies, paths(request)))


def swallow(world, applies):
    """These requests never get an outcome."""
    process = world.processes[1]
    carry_out = process.carry_out

    def unless_stuck(effect):
        if not (isinstance(effect, StoreCall) and any(map(applies, paths(effect.request)))):
            carry_out(effect)

    process.carry_out = unless_stuck


def add_topic(world, name, partitions):
    body = requests.create_topic(name, partitions, TIERED, replication_factor=1, timeout_ms=5000)
    assert world.admin(body, 7).topics[0].error_code == 0
    world.run(100)


def fill(world, name, indexes):
    for _ in range(4):
        for index in indexes:
            world.produce(1, name, index, value_of(0))
        world.run(20)


def objects(world, part):
    return [key for key in world.store.data if part in key]


def outages(world):
    return [one for one in world.processes[1].broker.problems.now() if one.kind == "remote-storage-down"]


@pytest.mark.parametrize("trouble", [refuse, swallow])
def test_one_prefix_does_not_hold_back_other_topics(trouble):
    world = TieredCluster()
    trouble(world, lambda path: "/locked/" in path)
    add_topic(world, "locked", 40)
    fill(world, "locked", range(40))
    world.run(40_000)
    world.create_tiered().write(31)
    world.uploaded(30, 3000)
    assert len(objects(world, ".published")) == 10


@pytest.mark.quick("refuse-1000")
@pytest.mark.parametrize(("trouble", "milliseconds"), [(refuse, 1000), (swallow, STUCK_MS + 2000)])
def test_stuck_partitions_do_not_hold_back_the_others_of_their_topic(trouble, milliseconds):
    world = TieredCluster()
    trouble(world, lambda path: "/0/" in path or "/1/" in path)
    add_topic(world, TOPIC, 8)
    fill(world, TOPIC, range(2))
    fill(world, TOPIC, range(2, 8))
    assert world.run(milliseconds, lambda: len(objects(world, ".published")) == 6)


def test_health_names_the_topic_and_the_operation_while_others_work():
    world = TieredCluster().create_tiered()
    add_topic(world, "locked", 2)
    world.store.fails = lambda request: isinstance(request, Put) and "/locked/" in request.key
    fill(world, "locked", range(2))
    world.write(100, pause_ms=100)
    (problem,) = outages(world)
    assert "put for locked: it is down" in problem.text
    assert sorted(problem.partitions) == [("locked", 0), ("locked", 1)]
    world.store.fails = lambda _request: False
    assert world.run(8000, lambda: not outages(world) and len(objects(world, "/locked/")) == 2 * 5)


def test_failed_part_is_sent_again_with_the_same_bytes():
    world, sent = TieredCluster().create_tiered(), {}

    def fails_twice(request):
        if not isinstance(request, Put):
            return False
        sent.setdefault(request.key, []).append(request.data)
        return len(sent[request.key]) <= 2

    world.store.fails = fails_twice
    world.write(7)
    world.uploaded(6, 60_000)
    assert world.remote_values() == [value_of(number) for number in range(6)]
    assert world.uploads() == world.published()
    assert {len(set(contents)) for contents in sent.values()} == {1}


def test_many_refused_uploads_try_again_seldom():
    world, puts = TieredCluster(), []
    add_topic(world, TOPIC, 100)
    world.store.fails = lambda request: isinstance(request, Put) and ".data" in request.key and not puts.append(request)
    fill(world, TOPIC, range(100))
    world.run(40_000)
    puts.clear()
    world.run(40_000)
    assert 0 < len(puts) < 40 * 7


@pytest.mark.quick("ListObjects")
@pytest.mark.parametrize("kind", [Delete, ListObjects])
def test_marks_do_not_wait_for_other_requests(kind):
    world = TieredCluster()
    world.store.fails = lambda request: isinstance(request, kind) and f"/{TOPIC}/" in paths(request)[0]
    world.create_tiered().write(4)
    assert world.alter({"max.message.bytes": "100000"})[0] == 0
    world.write(9)
    assert world.run(upkeep.PATIENCE_MS + 2000, lambda: len(objects(world, ".published")) == 4)
    assert objects(world, keys.STATES)


def test_marks_do_not_wait_for_a_refused_state_for_ever():
    world = TieredCluster()
    refuse(world, lambda path: keys.STATES in path)
    world.create_tiered().write(7)
    assert not world.run(upkeep.PATIENCE_MS - 1000, lambda: objects(world, ".published"))
    assert world.run(10_000, lambda: len(objects(world, ".published")) == 2)


def test_full_store_gets_room_from_retention():
    world = TieredCluster().create_tiered()
    world.write(10)
    world.uploaded(9)
    world.store.fails = lambda request: isinstance(request, Put)
    assert world.delete_records(6)[0] == 0
    assert not world.run(upkeep.PATIENCE_MS - 1000, lambda: len(world.uploads()) < 3)
    assert world.run(3000, lambda: world.uploads() == world.published())


@pytest.mark.quick("False")
@pytest.mark.parametrize("whole_topic", [False, True])
def test_object_under_a_hold_stays_alone(whole_topic, monkeypatch):
    for module in (deletions, removals, sweeps, upkeep):
        monkeypatch.setattr(module, "MOST_WAITING", 12)
    world = TieredCluster().create_tiered()
    world.write(31)
    world.uploaded(30)
    held = sorted(objects(world, ".data"))[1]
    world.store.fails = lambda request: isinstance(request, Delete) and held in request.keys
    if whole_topic:
        world.delete_topic()
    else:
        assert world.delete_records(31)[0] == 0
    assert world.run(60_000, lambda: objects(world, ".data") == [held])
    assert world.run(20_000, lambda: outages(world))
    assert f"delete for {TOPIC}" in outages(world)[0].text
    world.store.fails = lambda _request: False
    assert world.run(10_000, lambda: not objects(world, ".data") and not outages(world))


@pytest.mark.parametrize("trouble", [refuse, swallow])
def test_removal_of_one_topic_does_not_hold_back_that_of_another(trouble):
    world = TieredCluster().create_tiered()
    add_topic(world, "locked", 1)
    fill(world, "locked", [0])
    world.write(4)
    world.uploaded(3)
    trouble(world, lambda path: "/locked/" in path)
    world.admin(DeleteTopicsRequest([DeleteTopicState("locked")], timeout_ms=5000), 6)
    world.run(100)
    world.delete_topic()
    assert world.run(5000, lambda: not objects(world, f"/{TOPIC}/"))


def test_lost_state_is_written_again():
    world = TieredCluster().create_tiered()
    world.write(4)
    world.uploaded(3)
    for key in objects(world, keys.STATES):
        del world.store.data[key]
    assert world.run(10_000, lambda: objects(world, keys.STATES))


@pytest.mark.quick
def test_state_names_no_end_whose_mark_is_not_written():
    world = TieredCluster().create_tiered()
    world.write(4)
    world.uploaded(3)
    refuse(world, lambda path: path.endswith(".published"))
    world.write(6)
    assert world.delete_records(1)[0] == 0
    world.run(8000)
    state = decode_state(world.store.data[max(objects(world, keys.STATES))])
    assert (state.start_offset, state.end_offset, world.partition.remote.end_offset) == (1, 3, 9)


def test_silent_link_gets_few_more_uploads():
    """It may only be slow."""
    world, begun = TieredCluster(), set()
    add_topic(world, TOPIC, 8)
    swallow(world, lambda path: ".data" in path and not begun.add(path.rpartition("/")[0]))
    fill(world, TOPIC, range(8))
    world.run(6 * STUCK_MS)
    assert len(begun) == 4
