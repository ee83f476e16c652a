"""The page of a run shows its faults, leaders, messages and violation. Watching a run does not change it."""

import json
import re

import attrs
import pytest

from support.browser import in_browser
from support.command import command
from tautolog.campaign.plans import known_bug, run_plan
from tautolog.campaign.tries import reproduce
from tautolog.drawing.messages import api_of, said
from tautolog.drawing.page import render_page, render_scene
from tautolog.drawing.scene import build_scene, watched_scene
from tautolog.drawing.watching import LogState, Watch
from tautolog.protocol.codec import decode_request
from tautolog.sim.faults import Fault
from tautolog.sim.plan import Plan
from tautolog.sim.scheduler import MILLISECOND
from tautolog.testing import Cluster, SimulatedKafka
from tautolog_checkers import Outcome


@pytest.fixture(scope="module")
def run():
    """A run that shows a known bug: what was seen of it, and its result."""
    watch = Watch()
    return watch, run_plan(reproduce(known_bug("KIP_101_TRUNCATE_BY_EPOCH")).plan, watch)


@pytest.fixture(scope="module")
def scene(run):
    return build_scene(*run)


@pytest.mark.slow
def test_watching_does_not_change_the_run(run):
    assert run_plan(run[1].plan).digest == run[1].digest


@pytest.mark.slow
def test_watching_does_not_change_a_run_in_which_a_broker_reports_its_bug():
    plan = reproduce(known_bug("QUORUM_ONE_CHANGE_AT_A_TIME")).plan
    assert run_plan(plan, Watch()).digest == run_plan(plan).digest


@pytest.mark.slow
def test_same_plan_gives_the_same_small_page(run):
    watch = Watch()
    page = render_page(watch, run_plan(run[1].plan, watch), "a run")
    assert page == render_page(*run, "a run")
    assert len(page) < 500_000
    assert "://" not in page


@pytest.mark.slow
def test_request_with_a_damaged_batch_is_drawn(run):
    watch, _ = run
    message = next(one for one in watch.messages if api_of(one) == "Produce")
    batch = bytes(decode_request(message.frame)[4].topic_data[0].partition_data[0].records)
    damaged = attrs.evolve(message, frame=message.frame.replace(batch, bytes(len(batch))))
    assert said(damaged, watch.topics)[0].text == "damaged records"


def test_text_tells_what_happened(run, scene):
    _, result = run
    words = re.sub(r"<script.*?</script>", "", render_page(*run, "a run"), flags=re.DOTALL)
    assert f'<p class="what">{result.verdict.reason}</p>' in words
    assert "Without KIP_101_TRUNCATE_BY_EPOCH: A follower truncates to its own high watermark." in words
    told = re.findall(r'data-kind="(.*?)".*?<a href=.*?>(.*?)</a>', words)
    assert ("fault", "cut: broker-1 and broker-3 for 0.3 s") in told
    assert ("fault", "kill: broker-1 for 0.1 s") in told
    assert ("end", "broker-1 runs again") in told
    assert told[-1] == ("violated", result.verdict.cause.text)
    assert scene.focus in result.verdict.cause.text
    leaders = [text for kind, text in told if kind == "leader" and scene.focus in text]
    assert len(leaders) >= 2, "the killed leader has a successor"


def test_messages_wait_until_a_cut_ends(run):
    """The plan cuts the link between these brokers for 300 ms."""
    watch, result = run
    cut = result.plan.faults[0]
    begin, end = cut.at_ms * MILLISECOND, (cut.at_ms + cut.for_ms) * MILLISECOND
    held = [one for one in watch.messages if {one.source, one.target} == set(cut.target) and begin < one.sent_ns < end]
    assert held
    assert min(one.arrived_ns for one in held if one.arrived_ns is not None) >= end  # the kill drops others


@pytest.mark.slow
def test_message_to_a_broker_without_power_is_lost():
    settings = {"fsync": "always", "constant": []}
    workload = {"profile": "calm", "brokers": 1, "seconds": 1, "clients": ["producer-1"]}
    begin, end = 600 * MILLISECOND, 1100 * MILLISECOND
    watch = Watch()
    run_plan(Plan(5, [Fault(600, "power-off", ("broker-1",), 500)], settings, workload=workload), watch)
    lost = [one for one in watch.messages if one.lost]
    assert lost
    assert all(begin - 50 * MILLISECOND < one.sent_ns < end for one in lost)


def test_answer_belongs_to_its_request(run):
    answers = [one for one in run[0].messages if one.request is not None]
    assert answers
    for answer in answers:
        assert (answer.source, answer.target) == (answer.request.target, answer.request.source)
        assert answer.frame[:4] == answer.request.frame[4:8]
        assert answer.sent_ns >= answer.request.arrived_ns


def test_messages_near_the_moments_are_shown(scene):
    shown = scene.shown[scene.focus]
    about = [number for number, (_, parts) in enumerate(scene.messages) if scene.focus in {part.log for part in parts}]
    assert 0 < len(shown) < len(about) / 4
    texts = {part.text for number in shown for part in scene.messages[number][1] if part.log == scene.focus}
    assert any(text.startswith("write ") for text in texts)
    assert any(text.startswith("stored at offset ") for text in texts)


@pytest.mark.slow
def test_every_control_works_in_a_browser(run, tmp_path):
    page = render_page(*run, "a run")
    scene = json.loads(re.search(r'id="scene">(.*?)</script>', page, re.DOTALL).group(1))
    act = """<script>
    const count = () => document.querySelectorAll("[data-message]").length;
    const counts = [count()];
    document.querySelector("[data-open]").dispatchEvent(new MouseEvent("click", { bubbles: true }));
    counts.push(count());
    document.getElementById("all").click();
    counts.push(count());
    for (const log of document.getElementById("log").options) { log.selected = true; document.getElementById("log").onchange({ target: log }); }
    document.title = counts.join(" ");
    </script></body>"""
    shown = in_browser(tmp_path, page.replace("</body>", act))
    first, opened, everything = map(int, re.search(r"<title>(\d+) (\d+) (\d+)</title>", shown).groups())
    assert 0 < first < opened < everything == len(scene["messages"])


def failover(epoch):
    """Broker 1 commits a record in epoch 1, and dies. Broker 2 then leads in `epoch`, and commits another one."""
    watch = Watch()
    watch.started, watch.ended = [(0, "broker-1"), (0, "broker-2")], [(100 * MILLISECOND, "broker-1")]
    watch.logs = [
        LogState(MILLISECOND, "broker-1", "t-0", True, 1, 0, 1, 1, ((1, 0),)),
        LogState(200 * MILLISECOND, "broker-2", "t-0", True, epoch, 0, 1, 1, ((epoch, 0),)),
    ]
    return watched_scene(watch, [], 300 * MILLISECOND, [])


@pytest.mark.parametrize(
    ("epoch", "note"),
    [
        (3, ""),
        (103, "from 1 past any that an absent replica may have used"),
        (10_001, "from 1 past any that the lost metadata may have used"),
    ],
)
def test_jump_of_the_epoch_is_explained(epoch, note):
    assert [moment.note.partition(" jumps ")[2] for moment in failover(epoch).moments] == ["", note]


@pytest.mark.slow
def test_committed_record_of_a_dead_broker_keeps_its_colour_and_the_next_leader_gets_another(tmp_path):
    act = """<script>
    const look = (box) => `${box.style.fill}:${box.style.fillOpacity * getComputedStyle(box.parentNode).opacity}`;
    document.title = [...document.querySelectorAll('rect[rx="2"]')].map(look).join(" ");
    </script></body>"""
    shown = in_browser(tmp_path, render_scene(failover(103), "a run", Outcome.HOLDS, "").replace("</body>", act))
    assert re.search("<title>(.*?)</title>", shown)[1] == "var(--e0):1 var(--e0):1 var(--e1):1"


@pytest.mark.slow
def test_legend_has_no_records_in_a_view_without_a_log(tmp_path):
    scene = attrs.evolve(failover(103), states=[])
    shown = in_browser(tmp_path, render_scene(scene, "a run", Outcome.HOLDS, ""))
    assert re.search('<span id="legend"><i [^>]*></i>(.*?)</span>', shown)[1] == "fault injected"


@pytest.mark.slow
def test_summary_of_a_replay_tells_isolate_from_cut_off(tmp_path, monkeypatch):
    def fail():
        with Cluster(SimulatedKafka(without=["KIP_106_CLEAN_ELECTION"])) as cluster:
            cluster.create_topic("orders", replicas=2, config={"min.insync.replicas": 1})
            cluster.start_producer("shop")
            cluster.fault("kill", cluster.leader("orders").value, for_ms=2000)
            cluster.wait(1500)
            cluster.send("shop", "orders")
            cluster.fault("kill", cluster.leader("orders").value, for_ms=2000)
            for fault in ("isolate", "cut-off"):
                cluster.fault(fault, 3, for_ms=1)
            cluster.wait(1500)

    monkeypatch.chdir(tmp_path)
    with pytest.raises(AssertionError, match="lost-record"):
        fail()
    assert "cut-off 1, isolate 1, kill 2)" in command("replay", *tmp_path.glob("*/*.json"))[1]
