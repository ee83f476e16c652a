"""A finding says who saw it, when and in which response, and its picture marks that moment. The stock test shrinks it quickly."""

import json
import re
from pathlib import Path
from unittest.mock import MagicMock, Mock

import pytest
from hypothesis import HealthCheck, Phase, given, settings
from hypothesis import strategies as st
from hypothesis.database import InMemoryExampleDatabase
from hypothesis.stateful import invariant, rule, run_state_machine_as_test

from support.browser import in_browser
from tautolog.testing import Cluster, KafkaMachine, SimulatedKafka, Workload, terminal
from tautolog.testing.stateful.background.workload import BackgroundWork
from tautolog.testing.stateful.findings import shrinking

pytestmark = pytest.mark.slow
SHOP = "a-shop-with-a-name-that-is-wider-than-two-usual-columns"


@pytest.fixture(autouse=True)
def in_a_folder(monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)


def read_an_aborted_record():
    """Return the finding and the picture."""
    cluster = Cluster(SimulatedKafka(1), fail_on_known_flaws=True)
    cluster.create_topic("orders")
    cluster.start_producer(SHOP, transactional_id="shop", library="librdkafka")
    cluster.send(SHOP, "orders")
    cluster.hold("EndTxn")
    cluster.commit_transaction(SHOP, timeout_ms=5000)
    cluster.send(SHOP, "orders")
    cluster.release()
    cluster.wait(100)
    cluster.abort_transaction(SHOP)
    cluster.start_consumer("auditor", "billing", ["orders"])
    cluster.wait(3000)  # the records wait in its buffer
    cluster.poll("auditor")
    with pytest.raises(AssertionError) as failure:
        cluster.assert_holds()
    return str(failure.value).splitlines()[1], Path("tautolog-simulation/stateful.html").read_text()


def test_finding_and_picture_name_the_fetch_that_has_returned_an_aborted_record():
    finding, page = read_an_aborted_record()
    seconds = float(re.search(r"; seen by auditor at (\S+) s, in its Fetch response from broker 1$", finding)[1])
    assert 2 < seconds < 3
    scene = json.loads(re.search(r'id="scene">(.*?)</script>', page, re.DOTALL)[1])
    moments = {moment["kind"]: moment for moment in scene["moments"]}
    assert moments["violated"]["time"] / 1e6 == pytest.approx(seconds, abs=0.001)
    assert [scene["columns"][place] for place in moments["violated"]["places"]] == ["auditor"]
    assert moments["operation"]["text"].endswith("(its transaction was aborted)")
    texts = {part[1] for message in scene["messages"] for part in message[6]}
    assert "records 0–2, 2 markers, high watermark 4" in texts


def test_loss_that_syncs_at_intervals_allow_says_how_to_accept_it():
    def lose_a_record(accepted):
        with Cluster(SimulatedKafka(1, fsync="interval", check_invariants=True)) as cluster:
            cluster.create_topic("orders")
            cluster.accept_loss(faults=[accepted])
            cluster.start_producer("shop")
            cluster.wait(3000)
            for _ in range(10):
                cluster.send("shop", "orders")
            cluster.fault("fail-sync", 1)
            cluster.wait(3000)

    with pytest.raises(AssertionError, match=r"\nlost-record: .*\nnote: .*accept_loss\(faults=\['fail-sync'\]\)"):
        lose_a_record(accepted="power-off")
    lose_a_record(accepted="fail-sync")


def test_names_of_the_columns_do_not_overlap(tmp_path):
    act = """<script>
    const boxes = [...document.querySelectorAll("#names span")].map((name) => name.getBoundingClientRect());
    document.title = boxes.length + " " + boxes.every((box, at) => box.left >= (at ? boxes[at - 1].right : 0));
    </script></body>"""
    shown = in_browser(tmp_path, read_an_aborted_record()[1].replace("</body>", act))
    assert re.search(r"<title>[3-9] true</title>", shown)


class Fenceless(KafkaMachine):
    """Each example fails as soon as a transactional producer is replaced."""

    target = SimulatedKafka(1, without="KIP_98_INIT_PRODUCER_ID_EPOCH", check_invariants=True)
    background_workload = Workload(every_ms=5000, churn_percent=0, late_percent=0, features=())
    examples = 0

    def __init__(self):
        super().__init__()
        type(self).examples += 1

    def _set_up(self, cluster):
        cluster.start_producer("first", transactional_id="shop")

    def teardown(self):
        self.cluster.wait(7)
        try:
            self.cluster.start_producer("second", transactional_id="shop")
        finally:
            super().teardown()


def only_start(**members):
    rules = [name for name, member in vars(KafkaMachine).items() if hasattr(member, "hypothesis_stateful_rule")]
    return type("Machine", (Fenceless,), {name: None for name in rules if name != "heal"} | members)


def failure_of(kind, database=None):
    phases, checks = [Phase.reuse, Phase.generate, Phase.shrink], list(HealthCheck)
    options = settings(
        stateful_step_count=2, phases=phases, suppress_health_check=checks, database=database, derandomize=False
    )
    with pytest.raises(AssertionError, match=r"^broken guarantee") as failure:
        run_state_machine_as_test(kind, settings=options)
    return str(failure.value)


def test_stock_rules_are_shrunk_as_steps_and_not_by_hypothesis(monkeypatch):
    monkeypatch.setattr(BackgroundWork, "compact_internal_topics", lambda _: None)  # it takes two seconds here
    monkeypatch.setattr(shrinking, "MOST_REPLAYS", 2)
    monkeypatch.setattr("hypothesis.core.global_force_seed", None)  # the seed of a night turns the database off
    kind, database = only_start(), InMemoryExampleDatabase()
    message = failure_of(kind, database)
    assert re.findall(r" s  (\w+)\(", message) == ["start_producer", "start_workload", "start_producer"]
    assert kind.examples == 1
    assert any(database.data.values()), "the next run begins with the failing example"


@pytest.mark.parametrize("own", [invariant(), rule()])
def test_machine_with_a_rule_or_an_invariant_of_its_own_is_left_to_hypothesis(own):
    cluster = only_start(mine=own(lambda _: None))().cluster
    cluster._close()
    assert not cluster._shrinks_alone


def test_stock_example_that_only_heals_starts_no_cluster():
    stock = KafkaMachine()
    stock.start(0)
    stock.heal()
    assert stock._started_cluster is None


def test_long_test_says_what_it_has_done_although_pytest_captures_its_output(monkeypatch, request):
    reporter = Mock(verbosity=0)
    plugins = {"terminalreporter": reporter, "capturemanager": (capture := MagicMock())}
    config = Mock(spec=["pluginmanager"], pluginmanager=Mock(get_plugin=plugins.get))  # as without pytest-xdist
    terminal.pytest_runtest_setup(Mock(config=config))

    @settings(deadline=None, database=None)
    @given(st.booleans())
    def run(_):
        Cluster(SimulatedKafka(1)).assert_holds()

    run()
    assert not reporter.write_line.called
    monkeypatch.setattr(terminal, "EVERY_SECONDS", 0)
    run()
    assert re.fullmatch(r"  after \d+ s: examples: 4, sends: 0, .*", reporter.write_line.call_args.args[0])
    assert capture.global_and_fixture_disabled.called
    assert request.config.pluginmanager.is_registered(terminal)
