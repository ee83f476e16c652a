"""What a browser draws on the page of a history: an axis of time, lanes with names, and the record that the headline names."""

import itertools
import json
import re
from pathlib import Path

import attrs
import pytest

from support.browser import open_tab
from tautolog_checkers import check_history
from tautolog_checkers.history.events import Event, History
from tautolog_checkers.history.jsonl import read_jsonl
from tautolog_checkers.report.page import write_page

ANOMALIES = (Path(__file__).parents[3] / "docs/reference/anomalies.md").read_text(encoding="utf-8")
SECTIONS = dict(re.findall(r"^### `(.+?)`\n(.+?)(?=^##|\Z)", ANOMALIES, re.MULTILINE | re.DOTALL))

WATCH_THE_PEN = """
window.texts = {};
const pen = CanvasRenderingContext2D.prototype, { clearRect, fillText } = pen;
pen.clearRect = function (...all) { texts[this.canvas.id] = []; clearRect.apply(this, all); };
pen.fillText = function (text, x, y) {
  if (x >= 0 && x < this.canvas.clientWidth && y >= 0 && y < this.canvas.clientHeight) {
    const width = this.measureText(text).width, marker = this.textAlign === "center";
    const box = marker ? [x - 8, y - 8, x + 8, y + 8] : [x, y - 5, x + width, y + 5];
    texts[this.canvas.id].push({ text, x, y, box, marker });
  }
  fillText.call(this, text, x, y);
};"""
NEXT_FRAME = "new Promise((done) => requestAnimationFrame(() => setTimeout(() => done(texts))))"

pytestmark = pytest.mark.xdist_group("first-picture")


@pytest.fixture(scope="module")
def tab(tmp_path_factory):
    with open_tab(tmp_path_factory.mktemp("profile")) as opened:
        opened.call("Page.enable")
        opened.call("Page.addScriptToEvaluateOnNewDocument", source=WATCH_THE_PEN)
        yield opened


@pytest.fixture
def draw(tab, tmp_path):
    """Opens the page of a history. Returns canvas -> the texts that are visible on it, with their coordinates."""

    def drawn(history, verdict=None):
        write_page(tmp_path / "page.html", history, verdict or check_history(history), tmp_path.name)
        tab.visit((tmp_path / "page.html").as_uri(), tmp_path.name)
        texts = tab.run(NEXT_FRAME)
        assert tab.errors == []
        return texts

    return drawn


def demo(*, broken=False, numbered=False, timed=True, again_at=7.5):
    """A run like the demo's. The kill is after half of the time but a tenth of the events, because the workers start late."""
    events = []

    def add(seconds, process, kind, f, value, **fields):
        events.append((seconds, process, kind, f, value, fields))

    def send(seconds, slot, records):
        process, fields = 10 + slot if numbered else f"demo-producer/{slot}", {"producer-id": "demo-producer"}
        add(seconds, process, "invoke", "send", [["send", key, value] for key, _, value in records], **fields)
        add(seconds + 0.3, process, "ok", "send", [["send", key, [at, value]] for key, at, value in records])

    log = {f"orders-{part}": [[offset, 3 * offset + part] for offset in range(100)] for part in range(3)}
    for step in range(20):
        send(step / 4, step % 2, [(key, *pair) for key in log for pair in log[key][5 * step : 5 * step + 5]])
    add(5, "nemesis", "info", "kill", "broker-2")
    add(7, "nemesis", "info", "restart", "broker-2")
    if broken:
        send(again_at, 2, [("orders-2", 73, 9000)])
        log["orders-2"][73] = [73, 9000]
    for (number, key), offset, kind in itertools.product(enumerate(log), range(100), ("invoke", "ok")):
        add(8 + offset / 100, f"host-{4711 + number}/0", kind, "process", [key, offset], group="shop")
    reader = 9 if numbered else "last-read"
    add(9.5, reader, "invoke", "poll", [["poll"]])
    add(10, reader, "ok", "poll", [["poll", log]])
    add(10, "cluster", "info", "final-read", {"process": reader})
    return History(
        [
            Event(index, process, kind, f, value, int((86_400 + seconds) * 1e9) if timed else None, fields)
            for index, (seconds, process, kind, f, value, fields) in enumerate(sorted(events, key=lambda one: one[0]))
        ]
    )


def places(texts):
    return {one["text"]: (one["x"], one["y"]) for one in texts}


def test_each_lost_record_can_be_chosen_and_gets_its_own_list(draw, tab):
    events = []
    for offset in range(200):
        events.append((1, "invoke", "send", [["send", "orders-0", f"<b>{offset}"]]))
        events.append((1, "ok", "send", [["send", "orders-0", [offset, f"<b>{offset}"]]]))
    events += [(2, "invoke", "poll", [["poll"]]), (2, "ok", "poll", [["poll", {"orders-0": [[199, "<b>199"]]}]])]
    draw(History([Event(index, *event) for index, event in enumerate(events)]))
    tab.run("document.querySelector('[data-class=lost-write] li:last-child button').click()")
    listed = tab.run("document.querySelector('main').innerText")
    assert '1\tproducer\tsend orders-0: "<b>198" at 198' in listed
    assert "but nothing at 198" in listed
    assert '"<b>0"' not in listed
    assert "offset 198" in places(tab.run(NEXT_FRAME)["grid"])
    tab.run("witness.click()")
    listed = tab.run("document.querySelector('main').innerText")
    assert ('"<b>0" at 0' in listed, "<b>198" in listed) == (True, False)


def test_axis_is_the_time(draw):
    rows = places(draw(demo())["rows"])
    assert {"time", "0 s", "4 s", "6 s"} <= set(rows)
    assert rows["kill broker-2"][0] == pytest.approx((rows["4 s"][0] + rows["6 s"][0]) / 2, abs=5)


def test_axis_counts_events_without_times_and_on_request(draw, tab):
    assert {"event", "0", "100"} <= set(places(draw(demo(timed=False))["rows"]))
    draw(demo())
    tab.run("axis.value = 'order'; axis.dispatchEvent(new Event('change'))")
    assert {"event", "0", "100"} <= set(places(tab.run(NEXT_FRAME)["rows"]))


@pytest.mark.parametrize("numbered", [False, True], ids=["named processes", "numbered processes"])
def test_lanes_have_names(draw, numbered):
    names = [one["text"] for one in draw(demo(numbered=numbered))["rows"] if one["x"] < 20]
    assert names == ["faults", "producer", "worker 1", "worker 2", "worker 3", "last read", "time"]


def test_page_opens_on_the_record_of_the_headline(draw, tab):
    grid = places(draw(demo(broken=True))["grid"])
    assert "offset 73 of orders-2 holds 221 and 9000" in tab.run("document.querySelector('.what').innerText")
    assert tab.run("gridtitle.innerText") == "The records of partition orders-2 around offset 73"
    assert {"offset 72", "offset 73", "offset 74"} <= set(grid)
    assert {int(grid[text][1]) for text in ("sent record 221", "sent record 9000", "1", "2")} == {
        int(grid["offset 73"][1])
    }
    assert tab.run("grid.getBoundingClientRect().bottom < innerHeight"), "the record is on the first screen"


@pytest.mark.parametrize("again_at", [3.5, 3.501, 3.81, 7.5])
@pytest.mark.parametrize("keys", ["", "0", "++"], ids=["witness", "everything", "closer"])
def test_no_text_covers_another_and_each_record_stands_beside_its_own_marker(draw, tab, again_at, keys):
    draw(demo(broken=True, again_at=again_at))
    tab.press(*keys)
    texts = tab.run(NEXT_FRAME)
    for one, other in itertools.chain(*(itertools.combinations(canvas, 2) for canvas in texts.values())):
        a, b = one["box"], other["box"]
        assert a[2] <= b[0] or b[2] <= a[0] or a[3] <= b[1] or b[3] <= a[1], (one, other)
    if not keys:
        grid = places(texts["grid"])
        markers = {one["text"]: (one["x"], one["y"]) for one in texts["grid"] if one["marker"]}
        for number, record in (("1", 221), ("2", 9000)):
            x, y = grid[f"sent record {record}"]
            assert markers[number] == pytest.approx((x - 12, y), abs=1)


def test_headline_says_that_an_acknowledged_record_is_lost(draw, tab):
    draw(demo(broken=True))
    lost = "Lost: 1 record was acknowledged, but missing in every poll: 221 in orders-2."
    assert lost in tab.run("document.querySelector('header').innerText")


def test_headline_says_that_a_record_is_lost_after_it_was_read(draw, tab):
    history = demo()
    log = next(event for event in history.events if (event.f, event.type) == ("poll", "ok")).value[0][1]
    early = [("invoke", [["poll"]]), ("ok", [["poll", {"orders-0": [log["orders-0"].pop()]}]])]
    events = [*history.events[:-3], *(Event(0, "early", kind, "poll", value) for kind, value in early)]
    events += history.events[-3:]
    draw(
        History([Event(at, one.process, one.type, one.f, one.value, None, one.extra) for at, one in enumerate(events)])
    )
    lost = "Lost: 1 record was written, but missing in the last read: 297 in orders-0."
    assert lost in tab.run("document.querySelector('header').innerText")


def test_headline_counts_each_time_that_a_record_was_processed_or_read(draw, tab):
    history = demo()
    again = [("host-4711/0", kind, "process", ["orders-0", 99]) for kind in ("invoke", "ok")]
    again += [("other", "invoke", "poll", [["poll"]]), ("other", "ok", "poll", [["poll", {"orders-0": [[0, 0]]}]])]
    for event in again:
        history.events.append(Event(len(history), *event, history.events[-1].time, {"group": "shop"}))
    draw(history)
    facts = "300 acknowledged, 301 processed (at 300 different offsets), 301 read (300 different records)."
    assert facts in tab.run("document.querySelector('header').innerText")


def test_page_opens_on_the_record_in_the_error_of_a_broker(draw, tab):
    history = demo()
    error = "BrokenInvariant: orders-1, offset 27: broker 2 has another committed batch than the others"
    history.events.append(Event(len(history), "broker-2", "info", "failed", error))
    assert {"sent record 82", "polled record 82"} <= set(places(draw(history)["grid"]))
    assert tab.run("gridtitle.innerText") == "The records of partition orders-1 around offset 27"


def test_headline_of_a_run_that_holds_has_its_numbers_and_faults(draw, tab):
    draw(demo())
    facts = "Records: 300 acknowledged, 300 processed, 300 read. Faults: kill broker-2 at 5.000 s, restart broker-2 at 7.000 s."
    assert facts in tab.run("document.querySelector('header').innerText")


SUBJECT = re.compile(r"(?:offsets? \[?(?P<offset>\d+))|(?:^|(?:polled|sent) )(?P<value>[a-z]|\d+) (?:was|of|to)\b")
"""The first record in the sentence of an anomaly."""
WITHOUT_RECORD = re.compile(
    r"G[0-2-].*|zombie-.*|nonlinearizable|two-owners|fractured-read|effect-applied-twice|duplicates-beyond-window"
    r"|high-watermark-regression|committed-offset-regression|broker-failed|unconverged"
)
ONE_SIDED = {"unseen", "unprocessed", "unfinished", "phantom-read", "precommitted-read", "beyond-delivery-limit"}
ONE_SIDED |= {"int-send-skip", "int-nonmonotonic-send"}
"""The example of these classes has no second operation that is about the record."""


@pytest.mark.parametrize("name", [name for name in SECTIONS if not WITHOUT_RECORD.fullmatch(name)])
def test_each_anomaly_opens_on_its_record(name, draw, tab, tmp_path):
    section = SECTIONS[name]
    lines = re.search(r"```json\n(.+?)```", section, re.DOTALL)[1]
    (tmp_path / "example.jsonl").write_text(lines, encoding="utf-8")
    history, rules = read_jsonl(tmp_path / "example.jsonl"), re.search(r"`--rules (\S+)`", section)
    verdict = check_history(history, rules and rules[1])
    anomaly = verdict.examples[name][0]
    subject = SUBJECT.search(anomaly.text)
    if subject["offset"] is None:
        value = subject["value"] if subject["value"].isdecimal() else json.dumps(subject["value"])
        offsets = re.findall(rf"\[(\d+), ?{value}[],]", lines)
    else:
        offsets = [subject["offset"]]
    draw(history, attrs.evolve(verdict, cause=anomaly, witness=anomaly.operations))
    key, offset = re.fullmatch(r".* partition (.+) around offset (\d+)", tab.run("gridtitle.innerText")).groups()
    assert (key, offset in offsets) == (str(anomaly.key), True), anomaly.text
    texts = tab.run(NEXT_FRAME)
    assert f"offset {offset}" in places(texts["grid"])
    numbers = {one["text"] for one in texts["rows"] if one["y"] < max(y for _, y in places(texts["rows"]).values())}
    assert numbers >= ({"1"} if name in ONE_SIDED else {"1", "2"})
