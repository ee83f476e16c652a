"""Each fast reader of histories gives what its full parser gives, or refuses what it refuses, in any layout."""

import json

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from tautolog_checkers.history import edn
from tautolog_checkers.history.edn_values import Symbol
from tautolog_checkers.history.events import as_history, distinct
from tautolog_checkers.history.jsonl import read_lines
from tautolog_checkers.history.porcupine import read_etcd, read_key_value
from tautolog_checkers.history.problems import HistoryError, Problems

pytestmark = pytest.mark.slow

REFUSED = "refused"
STEPS = [
    "[[:poll]]", "[[:send 3 17]]", "[[:send 3 [42 -1]] [:poll {3 [[42 17] [43 nil]], 4 []}]]", "[[:poll {}]]",
    "[[:send 3 007]]", "[[:send 3 null]]", "[[:send 3 NaN]]", "[[:poll] 5]", "[[:poll] []]", "[[:poll 5]]",
    "[[:poll [1 2]] [:send {1 2}]]", "[[:poll {1 2]}]", "[[:poll {[1] 2}]]", "[[:poll {1}]]", "[[:poll][:poll]]",
]  # fmt: skip
VALUES = [
    "nil",
    "7",
    '"x"',
    '"a\\"b"',
    '"a\\nb"',
    '"} {"',
    '"two\nlines"',
    "[1 2]",
    "{:index 1}",
    "\\a",
    "#_ 1 2",
    ":a",
]


def mostly(usual, *others):
    return st.sampled_from([usual] * 3 * len(others) + list(others))


def typed(value):
    """A form in which a symbol differs from a string, and 1 from true and 1.0."""
    if isinstance(value, dict):
        return {typed(key): typed(item) for key, item in value.items()}
    if isinstance(value, list | tuple):
        return tuple(map(typed, value))
    return str(value) if isinstance(value, str) and not isinstance(value, Symbol) else (type(value), repr(value))


def outcome(read):
    try:
        return [(event.line, typed(event.fields())) for event in read()]
    except HistoryError:
        return REFUSED


def in_full(text):
    return outcome(lambda: distinct(edn._read_any_layout(text, Problems()), Problems()))  # the oracle


@st.composite
def documents(draw, fields, usual_value, values):
    """Maps with the same fields in the same order, as fast readers like them. One or two differ in one way."""
    order = draw(fields)
    maps = [[f":{name} {value}" for name, value in order] + [f":value {usual_value}"] for _ in range(4)]
    ends = ["\n"] * 4
    for at in draw(st.lists(st.integers(0, 3), min_size=1, max_size=2)):
        maps[at][len(order)] = f":value {draw(st.sampled_from(values))}"
        maps[at] += draw(mostly([], [':node "n1"'], [":node 1"], [":time 5"], [":odd"], [":a {:b 1}"]))
        ends[at] = draw(mostly("\n", "", " ", ",\n", "\n\n", " ; ]\n", "]\n", "]\n[", "\n[", ")\n", "\n#_", "\n#a.Op"))
    between = draw(mostly(", ", " ", ",", "\t", ",\n ", ""))
    opening, closing = draw(mostly(("", ""), ("[", "]"), ("(", ")"), ("[\n", "] ; end"), ("[", ""), ("[", ")")))
    body = "".join("{" + between.join(one) + "}" + end for one, end in zip(maps, ends, strict=True))
    return opening + body.removesuffix(draw(st.sampled_from(["", "\n"]))) + closing


USUAL = [("process", 0), ("type", ":invoke"), ("f", ":put")]
LINE = "{:process 0, :type :ok, :f :txn, :value %s}\n"


@given(documents(st.permutations(USUAL), "[[:poll]]", STEPS + VALUES))
@example("[" + LINE % 1 + (LINE % 2).replace("}", "}]") + (LINE % 3).replace("}", "}]"))
@example(LINE % 1 + (LINE % 1).replace(" 0,", f" {'9' * 5000},"))
@example(LINE % 1 + (LINE % 1).replace(", ", ""))
def test_edn_by_line_equals_the_full_parser(text):
    assert outcome(lambda: edn.read_edn(text.encode(), Problems())) == in_full(text)


TOKENS = st.sampled_from(["[", "]", "{", "}", " ", ", ", "1", "-", "0", "nil", "null", ":poll", ":send", "[]", ""])


@given(st.sampled_from(STEPS), st.integers(0, 60), st.integers(0, 2), TOKENS)
def test_edited_steps_are_read_as_by_the_full_parser(steps, at, removed, token):
    text = LINE % 1 + LINE % (steps[:at] + token + steps[at + removed :])
    assert outcome(lambda: edn.read_edn(text.encode(), Problems())) == in_full(text)


@given(documents(st.just([*USUAL, ("key", '"0"')]), '"x"', VALUES))
def test_key_value_log_equals_the_full_parser(text):
    assert outcome(lambda: read_key_value(text.encode(), Problems())) == in_full(text)


FIELDS = {
    "index": mostly(1, -1, True, "1", 1.0),
    "time": mostly(5, None, True, 0.5),
    "process": mostly(0, "nemesis", True, None, [1]),
    "type": mostly("ok", "OK", [], None),
    "f": mostly("read", 1, None),
    "value": st.sampled_from([None, "}\n{", [1, {"a": []}]]),
    "key": st.just("k"),
}


@given(
    st.fixed_dictionaries(FIELDS),
    st.sets(st.sampled_from(sorted(FIELDS)), min_size=1, max_size=2),
    st.sampled_from([{}, {"separators": (",", ":")}, {"sort_keys": True}, {"indent": 2}, {"indent": "\t"}]),
    st.sampled_from(["", " ", "\n"]),
)
def test_json_line_equals_the_full_parser(fields, left_out, layout, end):
    fields = {name: value for name, value in fields.items() if name not in left_out}
    text = json.dumps(fields, **layout) + end
    assert outcome(lambda: read_lines(text.encode(), Problems())) == outcome(lambda: as_history([json.loads(text)]))


@given(
    st.sampled_from(
        ["INFO  jepsen.util - ", "INFO [12:00] worker 1 - jepsen.util ", "WARN  jepsen.util - ", "INFO x - "]
    ),
    st.sampled_from(["", " ", "\t"]),
    st.sampled_from(["1", "n1"]),
    st.sampled_from(
        ["INFO  jepsen.util - 0\t:info\t:write\t:timed-out", "INFO  jepsen.util - :nemesis\t:info\t:start\tnil"]
    ),
    st.sampled_from(["\n", " ", ""]),
)
def test_event_of_an_etcd_log_is_read_or_refused(prefix, indent, process, before, end):
    text = f"{before}{end}{indent}{prefix}{process}\t:invoke\t:read\tnil\n"
    try:
        assert read_etcd(text.encode(), Problems()).events[-1].f == "read"
    except HistoryError:
        assert (prefix, process, end) != ("INFO  jepsen.util - ", "1", "\n")
