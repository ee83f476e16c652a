"""A history that can be read in two ways is read exactly, or refused with the cause."""

import pickle

import pytest

from tautolog_checkers import check_history
from tautolog_checkers.files import Options, check_file
from tautolog_checkers.history.formats import WRITERS, read_history
from tautolog_checkers.history.problems import HistoryError
from tautolog_checkers.history.values import real


def operation(process, f, asked, told, field="value"):
    line = '{"process":%s,"type":"%s","f":"%s","%s":%s}\n'
    return line % (process, "invoke", f, "value", asked) + line % (process, "ok", f, field, told)


def register(written, read):
    return operation(0, "write", written, written) + operation(1, "read", "null", read)


@pytest.fixture
def saved(tmp_path):
    def save(text):
        (tmp_path / "h").write_bytes(text.encode())
        return tmp_path / "h"

    return save


SEND = operation(0, "send", '[["send",1,5]]', '[["send",1,[0,5]]]')
REFUSED = {
    "client named like the system": (register(1, 1) + operation('"clusterA"', "read", "null", 2), ":5: .* by clusterA"),
    "only such clients": (operation('"disk-1"', "read", "null", 2), ":1: .* read by disk-1"),
    "such a consumer": (SEND + operation('"broker-c"', "poll", '[["poll"]]', '[["poll",{"1":[[0,6]]}]]'), "broker-c"),
    "result elsewhere": (operation(1, "read", "null", 2, "result") + register(1, 1), ':2: .* only "result"'),
    "argument elsewhere": (register(1, 1).replace('"value"', '"arg"'), ':1: .* only "arg"'),
    "1 and 1.0": (register(1, "1.0"), ":4: expected each number written in one way"),
    "nested 1.0 and 1": (register('[{"a":1.0}]', '[{"a":1}]'), ":1: expected each number written in one way"),
}


@pytest.mark.parametrize("name", REFUSED)
def test_refusal_names_the_cause(saved, name):
    text, words = REFUSED[name]
    with pytest.raises(HistoryError, match=words):
        check_history(saved(text))


@pytest.mark.parametrize(
    "more",
    [
        operation('"nemesis"', "read", "null", 2),
        operation('"broker-1"', "restart", "null", "null"),
        operation(2, "read", "null", '"n1"', "node"),
    ],
    ids=["nemesis", "broker", "null left out"],
)
def test_plain_events_are_not_refused(saved, more):
    assert str(check_history(saved(more + register(1, 1))).outcome) == "holds"


def test_packed_log_does_not_hide_a_client_named_like_the_system(saved, tmp_path):
    text = operation(0, "append", 5, [0, 5]) + operation('"disk-1"', "append", 6, [0, 6])
    WRITERS[".packed"](read_history(saved(text)), tmp_path / "p")
    with pytest.raises(HistoryError, match="append by disk-1"):
        check_file(tmp_path / "p", Options())


@pytest.mark.parametrize(
    ("written", "read", "outcome"),
    [
        ("12345678901234567890.12", "12345678901234567890.13", "violated"),
        ("12345678901234567890.12", "1234567890123456789.0120e1", "holds"),
        ("9007199254740993.0", "9007199254740992.0", "violated"),
        ("1e400", "2e400", "violated"),
        ("1e-400", "0.0", "violated"),
        ("0.1", "0.10000000000000001", "holds"),
        ("1", "2.0", "violated"),
    ],
)
def test_all_digits_count_in_each_format(saved, tmp_path, written, read, outcome):
    text = register(written, read)
    paths = [tmp_path / f"out{suffix}" for suffix in WRITERS]
    for path in paths:
        WRITERS[path.suffix](read_history(saved(text)), path)
    paths.append(saved(f"[{','.join(text.splitlines())}]"))
    assert {str(check_history(path).outcome) for path in paths} == {outcome}
    assert pickle.loads(pickle.dumps(real(written))) == real(written)  # as between processes


def test_all_digits_count_in_a_poll(saved):
    sent = operation(0, "send", '[["send",1,1e400]]', '[["send",1,[0,1e400]]]')
    text = sent + operation(1, "poll", '[["poll"]]', '[["poll",{"1":[[0,2e400]]}]]')
    assert str(check_history(saved(text)).outcome) == "violated"


@pytest.mark.parametrize("value", ["2.5", "true", "1E+400"])
def test_reason_shows_a_value_as_written(saved, value):
    reason = check_history(saved(register(1, value))).reason
    assert value in reason
    assert "('" not in reason


@pytest.mark.parametrize(
    ("raw", "escaped", "end", "outcome"),
    [
        ("\r", r"\r", "\n", "holds"),
        ("\r", r"\r", "\r\n", "holds"),
        ("\r\n", r"\r\n", "\n", "holds"),
        ("\r", r"\n", "\n", "violated"),
        ("\r\n", r"\n", "\r\n", "holds"),
    ],
)
def test_cr_in_a_string_of_edn(saved, raw, escaped, end, outcome):
    events = [("invoke", "put", raw), ("ok", "put", raw), ("invoke", "get", ""), ("ok", "get", escaped)]
    lines = [f'{{:process 0, :type :{kind}, :f :{f}, :key "a", :value "a{text}b"}} ; "' for kind, f, text in events]
    assert str(check_history(saved(end.join(lines) + end)).outcome) == outcome


def test_first_state_is_read_like_the_history(saved):
    number = "12345678901234567890.12"
    assert check_history(saved(operation(1, "read", "null", number)), model="register", initial=number).holds
