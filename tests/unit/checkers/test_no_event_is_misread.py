"""A history in an unusual layout gets the right verdict, or an error that names the line."""

import pytest

from tautolog_checkers import check_history
from tautolog_checkers.history.formats import read_history
from tautolog_checkers.history.problems import HistoryError

PUT = '{:process 0, :type :invoke, :f :put, :key "0", :value "x"}\n{:process 0, :type :ok, :f :put, :key "0", :value "x"}\n'
GET = '{:process 1, :type :invoke, :f :get, :key "0", :value nil}%s{:process 1, :type :ok, :f :get, :key "0", :value %s}\n'
LAST_OUT = "[1] call push(1)\n[1] return\n[1] call push(2)\n[1] return\n[1] call pop\n[1] return 2\n"
WRITE = '{"process":0,"type":"invoke","f":"write","value":1}'


@pytest.fixture
def read(tmp_path):
    def history(text, **options):
        (tmp_path / "h").write_text(text)
        return read_history(tmp_path / "h", **options)

    return history


@pytest.mark.parametrize(
    ("text", "model", "outcome"),
    [
        (PUT + GET % ("", '"y"'), "kv", "violated"),
        (PUT + GET % ("\n", '"x", :node "n2"'), "kv", "holds"),
        (PUT + GET % ("\n", '"\\u0078"'), "kv", "holds"),
        ("; a long comment\n" * 999 + PUT + GET % ("\n", '"x"'), "kv", "holds"),
        ("# @object Stack\n" + LAST_OUT, "stack", "holds"),
        ("#@OBJECT atomic_stack\n" + LAST_OUT, "stack", "holds"),
        (LAST_OUT, "stack", "holds"),
        ("# @object queue\n" + LAST_OUT, "queue", "violated"),
        ("[1] call add(-1)\n[1] return\n[1] call remove\n[1] return -1\n", "queue", "holds"),
        ("[1] call remove\n[1] return -1\n[1] call remove\n[1] return EMPTY\n", "queue", "holds"),
    ],
    ids=range(10),
)
def test_verdict(read, text, model, outcome):
    verdict = check_history(read(text))
    assert (verdict.model, str(verdict.outcome)) == (model, outcome)


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("# @object priority-queue\n" + LAST_OUT, ":1: expected one of the objects queue, stack"),
        (f"# @object stack\n{LAST_OUT}# @object queue\n", ":8: expected only the object stack"),
        ("[1] call pop\n[1] return 1 [2] call pop\n", ":2: expected one value"),
        ("[1] call offer(1)\n[1] return false\n", ":2: expected no result of enqueue"),
        ("[1] call deq(1)\n[1] return\n", ":1: expected deq without an argument"),
        (f"[{WRITE}]\n[{WRITE}]", ":2: expected nothing after the array"),
        (f"[{WRITE},{'9' * 900}]", ":1: expected an object"),
        ("{:value " + "#a " * 5000 + "1}", ":1: expected a value nested at most 400 deep"),
    ],
    ids=range(8),
)
def test_refusal(read, text, words):
    with pytest.raises(HistoryError, match=words):
        read(text)


def test_event_without_a_value_keeps_its_key(read):
    assert read('{"process":0,"type":"invoke","f":"acquire","key":"a"}').events[0].extra == {"key": "a"}


@pytest.mark.parametrize("opening", ["", "["])
def test_lenient_reader_keeps_the_whole_lines_of_cut_edn(read, opening):
    history = read(opening + PUT + PUT[:30], lenient=True)
    assert (len(history), history.problems.count) == (2, 1)
