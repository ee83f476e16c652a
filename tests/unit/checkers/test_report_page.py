"""The report page works offline, is deterministic, has its text in plain HTML, and runs in a browser without errors."""

import json
import re

import pytest
from benchmarks.histories import write_kafka

from support.browser import in_browser, open_tab
from support.sizes import size
from tautolog_checkers import check_history
from tautolog_checkers.files import Options, check_loaded
from tautolog_checkers.guarantees import GUARANTEES
from tautolog_checkers.history.events import Event, History
from tautolog_checkers.history.operations import pair
from tautolog_checkers.kafka.rules import CLASSES
from tautolog_checkers.report import page_data as scene_module
from tautolog_checkers.report.columns import packed
from tautolog_checkers.report.page import render_page
from tautolog_checkers.report.page_data import Report, page_data
from tautolog_checkers.report.text import abridged, cut, operation_text
from tautolog_checkers.verdict import Outcome, Verdict


def build_page_data(events, verdict):
    return page_data(Report(events, verdict))


def history(link="a"):
    events = []

    def add(process, kind, f, value):
        events.append(Event(len(events), process, kind, f, value, 1000 * len(events)))

    for offset, value in enumerate([link, "b", "</script><b>", "d"]):
        add(0, "invoke", "send", [["send", 1, value]])
        add(0, "ok", "send", [["send", 1, [offset, value]]])
    add("nemesis", "info", "kill", "broker-1")
    add(2, "invoke", "poll", [["poll"]])
    add(2, "ok", "poll", [["poll", {"1": [[0, link], [3, "d"]]}]])
    add("broker-1", "info", "recovered", {"end": 4})
    return History(events)


def page(link="a"):
    events = history(link)
    return render_page(events, check_history(events), "a history")


def test_same_input_gives_the_same_bytes():
    assert page() == page()


def test_text_lists_classes_and_page_has_no_external_links():
    text = page("https://example.org/x")
    words = re.sub(r"<script.*?</script>", "", text, flags=re.DOTALL)
    assert "lost-write <b>2</b> <i>forbidden</i>" in words
    assert "int-poll-skip <b>1</b>" in words
    assert not re.search(r"https?://", text)
    assert "<b>" not in re.search(r'id="scene">(.*?)</script>', text, re.DOTALL).group(1)


def test_page_explains_the_anomaly_and_lists_its_operations():
    words = re.sub(r"<script.*?</script>", "", page(), flags=re.DOTALL)
    assert "<h1>Violated</h1>" in words
    assert "<b>lost-write</b> b was written to 1 and never read, but the later record d was read" in words
    assert "Broken guarantee: a consumer that has read past a written record has also read that record." in words
    assert re.search(r"<tr><td><i>1</i></td><td>producer</td><td>send 1: &quot;b&quot; at 1</td>", words)


def test_every_class_has_a_guarantee():
    assert {*CLASSES, "nonlinearizable"} <= set(GUARANTEES)
    assert not [text for text in GUARANTEES.values() if text.endswith(".")]


def test_history_values_cannot_change_the_template():
    text = page("{{script}} {{scene}} <i>")
    assert text.count("Draws the scene.") == 1
    assert text.count('"functions":') == 1


def test_illegal_next_steps_are_listed():
    scene = build_page_data(stuck(), check_history(stuck()))
    assert scene["illegal"]
    assert "Illegal next steps" in render_page(stuck(), check_history(stuck()))


def stuck():
    """A register whose compare-and-set took effect twice."""
    events = []
    for process, f, value, result in (
        (0, "write", 1, 1), (1, "cas", [1, 2], [1, 2]), (2, "cas", [1, 3], [1, 3]), (0, "read", None, 3),
    ):  # fmt: skip
        events.append(Event(len(events), process, "invoke", f, value))
        events.append(Event(len(events), process, "ok", f, result))
    return History(events)


def linear():
    """A register that two clients write and read at the same time."""
    events = []
    for process, kind, f, value in (
        (0, "invoke", "write", 1), (1, "invoke", "read", None), (1, "ok", "read", 1), (0, "ok", "write", 1),
        (1, "invoke", "write", 2), (0, "invoke", "read", None), (0, "ok", "read", 2), (1, "ok", "write", 2),
    ):  # fmt: skip
        events.append(Event(len(events), process, kind, f, value))
    return History(events)


def test_short_text_of_operations():
    def words(f, asked, result, **options):
        events = History([Event(0, 1, "invoke", f, asked), Event(1, 1, "ok", f, result)])
        return operation_text(next(iter(pair(events))), **options)

    assert words("write", 1, 1) == "write 1"
    assert words("read", None, 2) == "read → 2"
    assert words("read", None, None) == "read → null"
    assert words("acquire", None, None) == "acquire"
    assert words("append", 7, [0, 7]) == "append 7 → [0,7]"
    assert words("send", [["send", "x", "a"]], [["send", "x", [0, "a"]]]) == 'send x: "a" at 0'
    assert words("poll", [["poll"]], [["poll", {}]]) == "poll → nothing"
    many = [["poll", {"x": [[n, n] for n in range(9)], "y": [[0, 5]]}]]
    assert words("poll", [["poll"]], many) == "poll x: 9 records at 0…8; poll y: 5 at 0"
    assert words("poll", [["poll"]], many, key="y") == "poll y: 5 at 0 (and 1 other partition)"
    assert words("write", "a" * 300, "a" * 300, limit=20) == 'write "aaaaaaaaaaaa…'


def test_small_numbers_are_packed_in_one_character():
    assert packed([0, 1, -1, 15, 16, -500, 2**40]) == "ACBegBnfggggggggC"


def test_process_names_are_sorted_naturally():
    events = [Event(n, name, "invoke", "write", n) for n, name in enumerate(["w-10", "b", "w-9", 10, 9, "w-9-1"])]
    assert build_page_data(History(events), check_history(events))["processes"] == [
        "process 9",
        "process 10",
        "b",
        "w-9",
        "w-9-1",
        "w-10",
    ]


def test_long_values_and_names_are_shortened():
    events, endless = [], "<" + "y" * 5000
    for process, f, value, result in ((endless, "write", endless, endless), (1, "read", None, "never")):
        events.append(Event(len(events), process, "invoke", f, value))
        events.append(Event(len(events), process, "ok", f, result))
    verdict = check_history(History(events), model="register")
    assert "never" in verdict.reason
    text = render_page(History(events), verdict)
    assert "y" * 500 not in text
    assert abridged("b" + "y" * 5000 + "e").startswith("by")
    assert abridged("b" + "y" * 5000 + "e").endswith("ye")
    assert len(abridged("y" * 5000)) <= 280
    assert len(json.dumps(cut("<" * 99, 60)).replace("<", "\\u003c")) <= 70


def test_supporting_operations_are_listed():
    events = taken_too_soon()
    verdict = check_history(events)
    assert verdict.supporting
    assert build_page_data(events, verdict)["supporting"]
    assert "<td>supporting</td>" in render_page(events, verdict)


def taken_too_soon():
    """A queue that returned its second element first."""
    events = []
    for process, f, value, result in (
        (0, "enqueue", 1, 1), (1, "enqueue", 2, 2), (2, "dequeue", None, 2), (0, "dequeue", None, None),
    ):  # fmt: skip
        events.append(Event(len(events), process, "invoke", f, value))
        events.append(Event(len(events), process, "ok", f, result))
    return History(events)


def test_large_history_draws_a_sample_and_the_witness(monkeypatch):
    events = history()
    verdict = check_history(events)
    everything = build_page_data(events, verdict)
    monkeypatch.setattr(scene_module, "RUNS", 3)
    thinned = build_page_data(events, verdict)
    sample = build_page_data(events, Verdict(outcome=Outcome.HOLDS, model="kafka"))
    assert sample["partitions"][0]["operation"] == packed([0, 2, 2, 0])
    assert (everything["every"], thinned["every"]) == (1, 2)
    assert thinned["partitions"][0]["operation"] == packed([0, 1, 1, 1, 1, 0]), "operations 1 and 3 show anomalies"


@pytest.mark.slow
def test_a_page_of_many_operations_is_small(tmp_path):
    file = tmp_path / "large.jsonl"
    write_kafka(file, size(30_000, 100_000), transactional=False)
    checked, events = check_loaded(file, Options())
    assert len(render_page(events, checked.verdict).encode()) < 5_000_000


@pytest.mark.slow
def test_a_page_of_many_polls_of_many_partitions_is_small():
    """Every client reads thirty partitions. Values and names are long and need escaping."""
    events, ends = [], [0] * 30
    for number in range(size(20_000, 100_000)):
        process, kind = f"<client {number % 5000} {'<' * 60}>", "send" if number % 2 else "poll"
        if kind == "send":
            key = number % 30
            result = [["send", str(key), [ends[key], f"<{number}>" * 30]]]
            ends[key] += 1
        else:
            result = [["poll", {str(key): [[number * 3, f"{number}"]] for key in range(30)}]]
        events.append(Event(len(events), process, "invoke", kind, [["poll"]] if kind == "poll" else result))
        events.append(Event(len(events), process, "ok", kind, result))
    text = render_page(History(events), Verdict(outcome=Outcome.HOLDS, model="kafka"))
    assert len(text.encode()) < 5_000_000


EVERYTHING = """<script>
for (const b of document.querySelectorAll("nav button, [data-finding]")) b.click();
for (const s of document.querySelectorAll("select")) for (const o of s.options) { s.value = o.value; s.dispatchEvent(new Event("change")); }
for (const c of document.querySelectorAll("canvas:not([hidden])")) {
  const r = c.getBoundingClientRect();
  for (let x = 0; x < r.width; x += 40) for (let y = 0; y < r.height; y += 10)
    c.dispatchEvent(new PointerEvent("pointermove", { clientX: r.left + x, clientY: r.top + y }));
  c.dispatchEvent(new WheelEvent("wheel", { deltaY: 100, clientX: r.left + 200 }));
}
for (const key of ["+", "-", "ArrowLeft", "ArrowRight", "0", "w"]) dispatchEvent(new KeyboardEvent("keydown", { key }));
</script>"""


@pytest.mark.slow
def test_browser_shows_the_page_at_the_witness_without_errors(tmp_path):
    text = page()
    shown = in_browser(tmp_path, text)
    assert re.search(r'<output id="range">[\d.]+ s – [\d.]+ s of 0.0000110+ s', shown)
    scene = json.loads(re.search(r'id="scene">(.*?)</script>', text, re.DOTALL).group(1))
    assert len(scene["headline"].pop("rows")) == 2
    assert scene["headline"] == {"key": 0, "offsets": [1], "operations": [1, 4]}, "the send of b, and the poll"
    assert '<option value="0">1</option>' in shown


@pytest.mark.slow
@pytest.mark.parametrize("make", [history, stuck, linear, taken_too_soon])
def test_every_control_works_without_errors(make, tmp_path):
    events = make()
    text = render_page(events, check_history(events, certificate=True), "every control")
    shown = in_browser(tmp_path, text.replace("</body>", EVERYTHING + "</body>"))
    assert "of " in re.search(r'<output id="range">(.*?)</output>', shown).group(1)


def two_partitions():
    """An early producer writes to partition 0. Much later, another one loses many records of partition 1."""
    events = []

    def add(process, f, asked, result):
        for kind, value in (("invoke", asked), ("ok", result)):
            events.append(Event(len(events), process, kind, f, [value], 1_000_000 * len(events)))

    for offset in range(100):
        add(
            "early" if offset < 20 else "middle", "send", ["send", 0, f"a{offset}"], ["send", 0, [offset, f"a{offset}"]]
        )
    for offset in range(100):
        add("late", "send", ["send", 1, f"b{offset}"], ["send", 1, [offset, f"b{offset}"]])
    for offsets in ([0, 20], [20, 10], [50, 99]):
        add("reader", "poll", ["poll"], ["poll", {"1": [[offset, f"b{offset}"] for offset in offsets]}])
    return History(events)


@pytest.fixture
def tab(tmp_path):
    events = two_partitions()
    file = tmp_path / "page.html"
    file.write_text(render_page(events, check_history(events)), encoding="utf-8")
    with open_tab(tmp_path / "profile") as opened:
        opened.visit(file.as_uri(), " s of ")  # the script has drawn its first range
        yield opened
        assert opened.errors == []


@pytest.mark.slow
@pytest.mark.parametrize("width", [1200, 700])
def test_click_low_in_the_list_leaves_the_drawing_in_sight(tab, width):
    tab.resize(width, 400)
    tab.run("const last = [...document.querySelectorAll('[data-finding]')].at(-1); last.scrollIntoView(); last.click()")
    assert -1 < tab.run("document.getElementById('chosen').getBoundingClientRect().top") < 400
    assert 0 < tab.run("document.querySelector('canvas').getBoundingClientRect().top") < 400


@pytest.mark.slow
def test_chosen_lane_is_drawn_and_hides_no_anomaly(tab):
    tab.run("""const lane = document.getElementById("process");
        lane.selectedIndex = [...lane.options].findIndex((option) => option.text.includes("early"));
        lane.dispatchEvent(new Event("change"))""")
    tab.shows("The records of partition 0\n")
    assert tab.run("document.getElementById('range').textContent").startswith("0.0000 s")
    tab.run("document.querySelector('[data-finding]').click()")
    assert tab.run("lane.selectedOptions[0].text") == "every lane"
