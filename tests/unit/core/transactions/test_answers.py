"""The answer to each request of a transactional producer, by the state of its transaction, its epoch and its transaction version.

Clients repeat a request after CONCURRENT_TRANSACTIONS. They give up after INVALID_TXN_STATE, INVALID_PRODUCER_ID_MAPPING and
PRODUCER_FENCED, so a producer that follows the protocol must not get these only because it is early, or because an answer was lost.
"""

from contextlib import contextmanager
from functools import partial

import pytest

from support.broker import whole_broker
from support.broker.stepper import WALL_MS
from support.broker.transactional import (
    NAME,
    add_offsets,
    add_partition,
    broker,
    commit_offset,
    end,
    init,
    produce,
    put,
    stable_offset,
    wait,
)
from tautolog.core.broker import Broker
from tautolog.core.metadata.names import OFFSETS_TOPIC
from tautolog.core.runtime.limits import SHIPPED
from tautolog.core.transactions import early_begins, verification
from tautolog.core.transactions.markers import Markers
from tautolog.core.transactions.transaction import Transaction
from tautolog.invariants.observer import Observer
from tautolog.invariants.steps import RULES
from tautolog.net.server.node import Fsync
from tautolog.protocol.errors import ErrorCode
from tautolog.protocol.messages.init_producer_id import InitProducerIdRequest
from tautolog.sim.disk import SimDisk

pytestmark = pytest.mark.usefixtures("producer_ids_from_zero")

LAST_EPOCH = SHIPPED.highest_producer_epoch

LATER = ErrorCode.CONCURRENT_TRANSACTIONS
FENCED = ErrorCode.PRODUCER_FENCED
OLD = ErrorCode.INVALID_PRODUCER_EPOCH
STATE = ErrorCode.INVALID_TXN_STATE
ABORT = ErrorCode.TRANSACTION_ABORTABLE

REQUESTS = {
    "InitProducerId": lambda world, *identity: init(world, known_as=identity)[0],
    "commit 4": lambda *sender: end(*sender, version=4)[0],
    "abort 4": lambda *sender: end(*sender, commit=False, version=4)[0],
    "commit 5": lambda *sender: end(*sender)[0],
    "abort 5": lambda *sender: end(*sender, commit=False)[0],
    "AddPartitionsToTxn": add_partition,
    "AddOffsetsToTxn": add_offsets,
    "TxnOffsetCommit 4": partial(commit_offset, version=4),
    "TxnOffsetCommit 5": commit_offset,
}
"""Version 4 belongs to transaction version 1, and version 5 to transaction version 2."""

# fmt: off
ANSWERS = {
    # The producer has begun in epoch 1.
    #                    epoch  Init    commit 4  abort 4  commit 5  abort 5  AddPart  AddOffs  Offsets 4  Offsets 5
    ("empty",              1): (0,      STATE,    STATE,   STATE,    0,       0,       0,       ABORT,     0),
    ("empty",              0): (FENCED, FENCED,   FENCED,  FENCED,   FENCED,  FENCED,  FENCED,  OLD,       OLD),
    ("open",               1): (LATER,  0,        0,       0,        0,       0,       0,       ABORT,     0),
    ("open",               0): (FENCED, FENCED,   FENCED,  FENCED,   FENCED,  FENCED,  FENCED,  OLD,       OLD),
    ("open",               2): (FENCED, FENCED,   FENCED,  FENCED,   FENCED,  FENCED,  FENCED,  OLD,       OLD),
    ("commit 4",           1): (0,      0,        STATE,   STATE,    0,       0,       0,       ABORT,     0),
    ("commit 4",           0): (FENCED, FENCED,   FENCED,  FENCED,   FENCED,  FENCED,  FENCED,  OLD,       OLD),
    ("abort 4",            1): (0,      STATE,    0,       STATE,    0,       0,       0,       ABORT,     0),
    ("commit 5",           2): (0,      0,        STATE,   STATE,    0,       0,       0,       ABORT,     0),
    ("commit 5",           1): (0,      FENCED,   FENCED,  0,        STATE,   FENCED,  FENCED,  OLD,       OLD),
    ("commit 5",           0): (FENCED, FENCED,   FENCED,  FENCED,   FENCED,  FENCED,  FENCED,  OLD,       OLD),
    ("abort 5",            2): (0,      STATE,    0,       STATE,    0,       0,       0,       ABORT,     0),
    ("abort 5",            1): (0,      FENCED,   FENCED,  FENCED,   0,       FENCED,  FENCED,  OLD,       OLD),
    ("timeout",            1): (FENCED, FENCED,   FENCED,  FENCED,   0,       FENCED,  FENCED,  OLD,       OLD),
}
# fmt: on


def begun(epoch):
    """A broker whose producer has the id 0 and this epoch."""
    world = broker()
    world.controller.ensure(OFFSETS_TOPIC)
    init(world)
    put(world, Transaction(NAME, 0, epoch, 60_000, WALL_MS))
    return world


def reached(state):
    """A broker in a state of `ANSWERS`."""
    world = broker()
    world.controller.ensure(OFFSETS_TOPIC)
    assert [init(world), init(world)] == [(0, 0, 0), (0, 0, 1)]
    if state != "empty":
        assert produce(world, 0, 1) == 0
    if state in REQUESTS:
        assert REQUESTS[state](world, 0, 1) == 0
    if state == "timeout":
        wait(world, 60_000)
    return world


@contextmanager
def late_markers(world):
    """No marker is written before the end of this block."""
    held, settle = [], world.settle

    def wake_and_settle():
        world.broker.wake(world.now())
        return settle()

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(verification, "PATIENCE_MS", 0)
        patch.setattr(early_begins, "WAIT_MS", 0)
        patch.setattr(world, "settle", wake_and_settle)
        patch.setattr(Markers, "write", lambda *arguments: held.append(arguments))
        yield
    Markers.write(*held[-1])
    world.settle()


@pytest.mark.slow
@pytest.mark.parametrize(("state", "epoch"), ANSWERS)
def test_answers_when_no_marker_is_missing(state, epoch):
    """KAFKA-20785: a commit that comes after the timeout is fenced. INVALID_TXN_STATE would end a Kafka Streams thread."""
    answers, world, before = {}, None, None
    for name, request in REQUESTS.items():
        if world is None or world.broker.transactions.transactions[NAME] is not before:
            world = reached(state)
            before = world.broker.transactions.transactions[NAME]
        answers[name] = request(world, 0, epoch)
    assert answers == dict(zip(REQUESTS, ANSWERS[state, epoch], strict=True))


@pytest.mark.parametrize("epoch", [1, LAST_EPOCH])
@pytest.mark.parametrize("ending", ["commit 4", "abort 4", "commit 5", "abort 5"])
@pytest.mark.parametrize("restarts", [False, True])
def test_each_request_is_repeated_until_the_markers_are_written(epoch, ending, restarts):
    """KAFKA-18464: an abort right after a commit. KAFKA-18660 and KAFKA-20310: the next transaction has a new producer id."""
    world, (kind, version) = begun(epoch), ending.split()
    assert produce(world, 0, epoch) == 0
    with late_markers(world):
        error, *following = end(world, 0, epoch, commit=kind == "commit", version=int(version))
        following = following if version == "5" else (0, epoch)
        assert error == 0
        if restarts:
            world.restart()
        for identity in ((0, epoch), following):
            answers = {name: request(world, *identity) for name, request in REQUESTS.items()}
            assert answers == {
                name: ErrorCode.COORDINATOR_NOT_AVAILABLE if "Commit" in name else LATER for name in REQUESTS
            }
        if version == "5":
            assert produce(world, *following) == ErrorCode.NOT_ENOUGH_REPLICAS
    assert stable_offset(world) == 2
    assert end(world, *following, commit=False)[0] == 0


def test_abort_of_a_transaction_that_could_not_begin_is_accepted_also_by_the_checks(monkeypatch):
    """The producer has asked too early for its first partition, and gives up. Its abort decides nothing."""
    disk, observer = SimDisk(), Observer(Fsync.NEVER, RULES)

    def observed(*arguments, **options):
        node = Broker(*arguments, **options)
        observer.watch(node, disk)
        return node

    monkeypatch.setattr(whole_broker, "Broker", observed)
    world = broker(disk=disk)
    _, *identity = init(world)
    assert add_partition(world, *identity) == 0
    with late_markers(world):
        assert end(world, *identity, version=4)[0] == 0
        assert add_partition(world, *identity) == LATER
    assert end(world, *identity, commit=False, version=4)[0] == 0


@pytest.mark.parametrize("epoch", [1, LAST_EPOCH])
def test_next_coordinator_repeats_the_lost_answer_to_a_producer_that_continues(epoch):
    """KAFKA-20357."""
    world = begun(epoch)
    answer = init(world, known_as=(0, epoch))
    world.restart()
    assert init(world, known_as=(0, epoch)) == answer
    assert produce(world, *answer[1:]) == 0


@pytest.mark.parametrize("epoch", [1, LAST_EPOCH])
def test_late_copy_of_an_init_does_not_abort_the_next_transaction(epoch):
    world = begun(epoch)
    _, *identity = init(world, known_as=(0, epoch))
    assert produce(world, *identity) == 0
    init(world, known_as=(0, epoch))
    assert end(world, *identity)[0] == 0


@pytest.mark.parametrize("epoch", [1, LAST_EPOCH])
def test_producer_that_gives_up_its_open_transaction_does_not_fence_itself(epoch):
    """KAFKA-19367: the abort and the new epoch together must not exceed the last epoch."""
    world = begun(epoch)
    assert produce(world, 0, epoch) == 0
    assert init(world, known_as=(0, epoch))[0] == LATER
    world.restart()
    error, *identity = init(world, known_as=(0, epoch))
    assert (error, stable_offset(world)) == (0, 2)
    assert init(world, known_as=(0, epoch)) == (0, *identity), "the answer was lost"
    assert produce(world, 0, epoch, 1) != 0
    assert produce(world, *identity) == end(world, *identity)[0] == 0


@pytest.mark.parametrize("epoch", [1, LAST_EPOCH])
def test_producer_continues_with_an_abort_after_a_timeout(epoch):
    """KAFKA-20090: also if the timeout has used the last epoch. KAFKA-19690: its batches get an error that allows this abort."""
    world = begun(epoch)
    assert produce(world, 0, epoch) == 0
    wait(world, 60_000)
    assert produce(world, 0, epoch, 1) == OLD
    assert end(world, 0, epoch)[0] == FENCED
    error, *identity = end(world, 0, epoch, commit=False)
    assert error == 0
    assert end(world, 0, epoch, commit=False) == (0, *identity), "the answer was lost"
    assert produce(world, *identity) == end(world, *identity)[0] == 0
    assert stable_offset(world) == 4


@pytest.mark.parametrize("name", [None, NAME])
@pytest.mark.parametrize("trouble", ["old broker epoch", "full disk"])
def test_producer_tries_again_if_the_controller_refuses_a_block_of_ids(name, trouble, monkeypatch):
    """KAFKA-14417: clients give up after an error of the controller, because InitProducerId does not have it."""
    world = broker()
    with monkeypatch.context() as patch:
        if trouble == "full disk":
            patch.setattr(world.disk, "full", True)
        else:
            patch.setattr(world.broker.lifecycle, "epoch", -1)
        assert world.ask(InitProducerIdRequest(name, 1000), 5).error_code == ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
    assert world.ask(InitProducerIdRequest(name, 1000), 5).error_code == 0
