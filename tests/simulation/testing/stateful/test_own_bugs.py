"""Only an exception of a broker breaks a guarantee, and none of the simulator or of a check."""

import sys

import pytest

from tautolog.campaign.profiles import PROFILES
from tautolog.campaign.run import RunFailed, run_seed
from tautolog.cli import errors
from tautolog.cli.main import tautolog
from tautolog.core.groups.offsets import Offsets
from tautolog.invariants.logs import LogCopy
from tautolog.invariants.progress import Progress
from tautolog.protocol.messages.api_keys import LIST_OFFSETS, PRODUCE, SYNC_GROUP
from tautolog.sim import plan
from tautolog.sim.blame import SimulatorError
from tautolog.sim.clients.process import ClientProcess
from tautolog.sim.clients.producer import Producer
from tautolog.sim.disk import SimDisk
from tautolog.sim.file_system import FileSystem
from tautolog.testing import Cluster, SimulatedKafka
from tautolog.testing.stateful.findings.replay import run_steps
from tautolog.testing.stateful.model.records import RecordsModel
from tautolog.testing.stateful.session import Session

STOPS = "broken guarantee: a broker must not stop because of its own bug"


@pytest.fixture(autouse=True)
def in_a_folder(monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)


def break_method(monkeypatch, owner, name, error="AssertionError('a bug')"):
    """Replace a method by one that raises, and that belongs to the same module."""
    names = {"__name__": owner.__module__}
    exec(f"def {name}(*_, **__): raise {error}", names)  # a function gets its module from its globals
    monkeypatch.setattr(owner, name, names[name])


def send_with_a_bug(monkeypatch, *bug):
    with Cluster(SimulatedKafka(1, check_invariants=True)) as cluster:
        cluster.create_topic("orders")
        cluster.start_producer("shop")
        break_method(monkeypatch, *bug)
        cluster.send("shop", "orders")
        cluster.wait(500)


def exit_code(monkeypatch, *arguments):
    monkeypatch.setattr(sys, "argv", ["tautolog", *map(str, arguments)])
    with pytest.raises(SystemExit) as ended:
        errors.run(tautolog)
    return ended.value.code


@pytest.mark.parametrize(
    "bug",
    [
        pytest.param((LogCopy, "appended"), id="check in a step"),
        pytest.param((Progress, "_check_requests"), id="check between steps"),
        pytest.param((FileSystem, "pwrite"), id="disk"),
        pytest.param((FileSystem, "fsync"), id="sync"),
        pytest.param((Producer, "send"), id="client"),
        pytest.param((RecordsModel, "send"), id="model"),
        pytest.param((RecordsModel, "last_read"), id="end of the run"),
    ],
)
def test_bug_of_the_simulator_breaks_no_guarantee(monkeypatch, contained, bug):
    with pytest.raises(SimulatorError, match=r"not a broker: .*a bug"):
        send_with_a_bug(monkeypatch, *bug)
    contained.clear()


def fetch_an_offset(cluster):
    with cluster:
        cluster.create_topic("orders")
        cluster.start_consumer("member", "billing", ["orders"])


def test_bug_of_a_broker_below_the_wrapper_of_a_check_is_a_finding(monkeypatch, contained):
    break_method(monkeypatch, Offsets, "fetch")
    with pytest.raises(AssertionError, match=f"{STOPS}\n.*a bug"):
        fetch_an_offset(Cluster(SimulatedKafka(1, check_invariants=True)))
    contained.clear()


@pytest.mark.slow
def test_error_of_the_simulated_disk_that_a_broker_does_not_handle_is_a_finding(monkeypatch, contained):
    monkeypatch.setattr(Offsets, "fetch", lambda *_: SimDisk().system.unlink("/missing"))
    with pytest.raises(AssertionError, match=f"{STOPS}\n.*FileNotFoundError"):
        fetch_an_offset(Cluster(SimulatedKafka(1, check_invariants=True)))
    contained.clear()


def test_assignment_that_a_client_cannot_decode_is_a_finding(lie, tmp_path):
    lie(SYNC_GROUP, lambda response, _: setattr(response, "assignment", response.assignment[:5]))
    with pytest.raises(AssertionError, match=r"wrong-response: a client cannot decode .*; seen by member"):
        fetch_an_offset(Cluster(SimulatedKafka(1)))
    (saved,) = tmp_path.glob("tautolog-simulation/*/stateful.json")
    assert "cannot decode" in run_steps(plan.read(saved))[0].verdict.reason


def test_missing_result_is_a_finding_also_if_the_last_read_relies_on_it(monkeypatch):
    def without_topics(process, connection, request, response, answered=ClientProcess.answered):
        if request.key == LIST_OFFSETS:
            response.topics = []
        answered(process, connection, request, response)

    monkeypatch.setattr(ClientProcess, "answered", without_topics)
    with pytest.raises(AssertionError, match=r"wrong-response: .* has no result for topics"), Cluster() as cluster:
        cluster.create_topic("orders")


@pytest.mark.quick("step")
@pytest.mark.parametrize("bug", [(RecordsModel, "last_read"), (Session, "start_consumer")], ids=["end", "step"])
def test_bug_of_the_simulator_hides_no_earlier_finding(monkeypatch, lie, bug):
    lie(PRODUCE, lambda partition, _: setattr(partition, "base_offset", 0))
    break_method(monkeypatch, *bug)

    def send_twice():
        with Cluster(SimulatedKafka(1)) as cluster:
            cluster.create_topic("orders")
            cluster.start_producer("shop")
            cluster.send("shop", "orders")
            cluster.send("shop", "orders")
            cluster.start_consumer("member", "billing", ["orders"])

    with pytest.raises(AssertionError, match="moved-record: record 1 "):
        send_twice()


def test_replay_of_a_bug_of_a_check_exits_with_70(monkeypatch, tmp_path, capsys):
    with pytest.raises(SimulatorError) as failure:
        send_with_a_bug(monkeypatch, LogCopy, "appended")
    steps = failure.value.__notes__[-1].removeprefix("replay: tautolog replay ")
    assert exit_code(monkeypatch, "replay", tmp_path / steps) == errors.BUG
    assert "broken guarantee" not in capsys.readouterr().out


def test_simulation_with_a_bug_of_a_check_exits_with_70(monkeypatch):
    break_method(monkeypatch, LogCopy, "appended", "KeyError('a bug')")
    with pytest.raises(RunFailed, match=r"seed 0.*not a broker: KeyError"):
        run_seed(0, PROFILES["default"])
    assert exit_code(monkeypatch, "simulate", "--seeds", 1, "--jobs", 1) == errors.BUG


def test_broker_may_stop_while_its_heartbeat_is_held():
    """The hold sets a timer of a client in the middle of the broker's step."""
    holds = []
    with Cluster() as cluster:
        for broker in cluster.brokers:
            cluster.wait(300)
            holds.append(cluster.hold("BrokerHeartbeat", "@brokers", for_ms=100))
            cluster.fault("stop", broker, for_ms=500)
            cluster.wait(100)
            cluster.heal()
    assert any(hold.ok for hold in holds)  # the controller needs no network for its own heartbeat
