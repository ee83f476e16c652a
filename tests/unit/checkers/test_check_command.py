"""`tautolog check` and `tautolog convert` on the command line: exit codes, the JSON document, error messages."""

import json
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner

from support.saved import WAYS
from tautolog.cli.testing.check import check
from tautolog.cli.testing.convert import convert

pytestmark = pytest.mark.slow


def line(index, process, kind, f, value, **extra):
    return json.dumps({"index": index, "process": process, "type": kind, "f": f, "value": value, **extra})


def register(read):
    rows = [
        (0, 0, "invoke", "write", 1),
        (1, 0, "ok", "write", 1),
        (2, 1, "invoke", "read", None),
        (3, 1, "ok", "read", read),
    ]
    return "\n".join(line(*row) for row in rows) + "\n"


@pytest.fixture
def call(tmp_path):
    (tmp_path / "good.jsonl").write_text(register(1))
    (tmp_path / "bad.jsonl").write_text(register(2))
    (tmp_path / "empty.jsonl").write_text("")
    sent = [[["send", "x", 1]], [["send", "x", [0, 1]]], [["poll"]], [["poll", {"x": [[0, 1]]}]]]
    rows = (line(n, 0, ("invoke", "ok")[n % 2], value[0][0], value) for n, value in enumerate(sent))
    (tmp_path / "sent.jsonl").write_text("\n".join(rows) + "\n")

    def run(*arguments, command=check):
        named = [str(tmp_path / a) if a.endswith((".jsonl", ".edn", ".packed", "folder")) else a for a in arguments]
        result = CliRunner().invoke(command, named, standalone_mode=False, catch_exceptions=True)
        code = (
            result.return_value
            if result.exception is None
            else getattr(result.exception, "exit_code", result.exception)
        )
        text = (
            result.stdout if result.exception is None else str(getattr(result.exception, "message", result.exception))
        )
        return code, text

    run.folder = tmp_path
    return run


def test_exit_codes(call):
    assert call("good.jsonl")[0] == 0
    assert call("bad.jsonl")[0] == 1
    assert call("empty.jsonl")[0] == 2
    assert "no operations" in call("empty.jsonl")[1]
    assert call("good.jsonl", "empty.jsonl")[0] == 2
    assert call("good.jsonl", "empty.jsonl", "bad.jsonl")[0] == 1


def test_the_json_document(call):
    code, text = call("bad.jsonl", "--json")
    document = json.loads(text)
    assert (code, document["verdict"]) == (1, "violated")
    (entry,) = document["files"]
    assert {
        "file",
        "verdict",
        "model",
        "algorithm",
        "rules",
        "anomalies",
        "partitions",
        "witness",
        "certificate",
    } <= set(entry)
    assert {"load_seconds", "check_seconds", "witness_seconds"} <= set(entry)
    assert entry["witness"] == [2]
    assert entry["model"] == "register"
    reference = Path(__file__).parents[3] / "docs" / "how-to" / "check-your-kafka.md"
    documented = re.search(r'\{"verdict", "files": \[\{(.*?)\}\]\}', reference.read_text(), re.DOTALL)[1]
    assert set(entry) == set(re.findall(r'"(\w+)"', documented)), "exactly what the reference says"


@pytest.mark.quick
def test_a_certificate_is_an_order_of_invocations(call):
    _, text = call("good.jsonl", "--json", "--certificate")
    assert json.loads(text)["files"][0]["certificate"] == [0, 2]


def test_folder_checks_all_its_histories(call):
    folder = call.folder / "folder"
    folder.mkdir()
    for number in range(5):
        (folder / f"{number}.jsonl").write_text(register(1))
    (folder / "note.md").write_text("not a history")
    code, text = call("folder", "--json")
    assert code == 0
    assert [entry["file"][-7:] for entry in json.loads(text)["files"]] == [f"{n}.jsonl" for n in range(5)]
    assert "5 histories: 5 holds" in call("folder")[1]


def test_folder_checks_all_its_compressed_histories(call):
    ways = {"a.gz": "gzip", "b.gzip": "gzip", "c.bz2": "bzip2", "d.xz": "xz", "e.zst": "pzstd", "f.ZSTD": "zstd"}
    folder = call.folder / "folder"
    folder.mkdir()
    for name, way in ways.items():
        (folder / name).write_bytes(WAYS[way](register(1)))
    assert "6 histories: 6 holds" in call("folder")[1]


def test_rules_are_printed_for_each_file(call):
    rows = (line(n, n // 2, ("invoke", "ok")[n % 2], "effect", "e") for n in range(4))
    guarantee = line(4, "cluster", "info", "guarantee", "at-least-once")
    (call.folder / "effects.jsonl").write_text("\n".join([*rows, guarantee]) + "\n")
    text = call("good.jsonl", "effects.jsonl")[1]
    assert "good.jsonl: holds (register, 2 operations)" in text
    assert "holds (kafka, 2 operations; found, but allowed: effect-applied-twice)" in text
    text = call("good.jsonl", "effects.jsonl", "--verbose")[1]
    assert "holds (kafka, 2 operations; default, assign, worker=at-least-once (allows effect-applied-twice))" in text


@pytest.mark.quick
def test_verdict_says_in_words_what_was_checked(call):
    def first_line(name):
        return call(name)[1].splitlines()[0].partition(".jsonl: ")[2]

    assert first_line("good.jsonl") == "holds (checked 2 operations for linearizability, with the model register)"
    assert (
        first_line("sent.jsonl")
        == "holds (checked 2 operations for lost, duplicated and reordered records, and other anomalies)"
    )
    assert first_line("empty.jsonl") == "unknown"


def test_only_verbose_names_the_algorithm_and_the_rules(call):
    details = "  model: kafka\n  algorithm: one pass per guarantee\n  rules: default, assign\n"
    text = call("sent.jsonl", "--verbose")[1]
    assert details in text
    assert call("sent.jsonl")[1] == text.replace(details, "")


@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        (("nothing.jsonl",), "no such file"),
        (("good.jsonl", "--model", "nonsense"), "no model 'nonsense'"),
        (("good.jsonl", "--format", "nonsense"), "no format"),
        (("good.jsonl", "--model", "queue"), "expected one of enqueue"),
        (("good.jsonl", "--initial", "{"), "--initial: expected JSON"),
        (("good.jsonl", "--model", "mutex:Nothing"), "no model"),
        (("good.jsonl", "bad.jsonl", "--html", "x.html"), "--html works with one file"),
        (("good.jsonl", "--rules", "acks=all"), "--rules is for sends and polls"),
        (("good.jsonl", "--ww-deps"), "--ww-deps is for sends and polls; this is a history of register"),
        (("sent.jsonl", "--initial", "1"), "but this is a history of sends and polls"),
    ],
)
def test_wrong_usage_gives_one_sentence_and_exit_code_64(call, arguments, words):
    code, text = call(*arguments)
    assert code == 64
    assert words in text
    assert "\n" not in text


def test_order_is_printed_for_each_file(call):
    text = call("good.jsonl", "bad.jsonl", "sent.jsonl", "--certificate")[1]
    lines = [row.removeprefix(f"  {call.folder}/") for row in text.splitlines() if "certificate" in row]
    assert lines == [
        "good.jsonl: certificate: 0 2",
        "sent.jsonl: certificate: none; sends and polls have no single order",
    ]
    assert "certificate: 0 2" in call("good.jsonl", "--certificate")[1]
    assert "certificate" not in call("bad.jsonl", "--certificate")[1]


def test_malformed_line_is_refused_or_skipped_if_lenient(call):
    (call.folder / "odd.jsonl").write_text(register(1) + "{\n")
    code, text = call("odd.jsonl")
    assert code == 64
    assert "odd.jsonl:5: expected a JSON object" in text
    code, text = call("odd.jsonl", "--lenient", "--json")
    assert code == 0
    assert json.loads(text)["files"][0]["skipped"] == 1


def test_malformed_line_in_one_of_many_files(call):
    (call.folder / "odd.jsonl").write_text(register(1) + "{\n")
    code, text = call("good.jsonl", "odd.jsonl", "bad.jsonl")
    assert code == 64
    assert "odd.jsonl:5: expected a JSON object" in text
    code, text = call("good.jsonl", "odd.jsonl", "--lenient", "--json")
    assert (code, [entry["skipped"] for entry in json.loads(text)["files"]]) == (0, [0, 1])


@pytest.mark.quick
def test_the_other_files_are_checked_if_one_is_malformed(call):
    (call.folder / "odd.jsonl").write_text(register(1) + "{\n")
    (call.folder / "strange.jsonl").write_text(line(0, 0, "invoke", "read", None) + "\n")
    names = [str(call.folder / f"{name}.jsonl") for name in ("odd", "bad", "strange", "good")]
    result = CliRunner().invoke(check, [*names, "--json"], standalone_mode=False)
    assert result.exception.exit_code == 64
    assert "odd.jsonl:5: expected a JSON object" in result.exception.message
    assert result.exception.message.endswith(" (and 1 more)")
    document = json.loads(result.stdout)
    assert document["verdict"] == "violated"
    assert [entry["file"] for entry in document["files"]] == [names[1], names[3]]


def test_initial_state_option(call):
    (call.folder / "first.jsonl").write_text(
        line(0, 0, "invoke", "read", None) + "\n" + line(1, 0, "ok", "read", 7) + "\n"
    )
    assert call("first.jsonl", "--model", "register")[0] == 1
    assert call("first.jsonl", "--model", "register", "--initial", "7")[0] == 0


def test_custom_model(call, monkeypatch):
    (call.folder / "mine_for_check.py").write_text(
        "from tautolog_checkers.linearizability.operations import ILLEGAL\n"
        "class Mine:\n"
        "    initial = 0\n"
        "    def step(self, state, op):\n"
        "        if op.f == 'write':\n"
        "            return op.argument\n"
        "        return state if op.result in (state, state + 1) else ILLEGAL\n"
    )
    monkeypatch.chdir(call.folder)
    monkeypatch.syspath_prepend(str(call.folder))
    assert call("bad.jsonl", "--model", "mine_for_check:Mine")[0] == 0


FAULTY = """
from tautolog_checkers.linearizability.operations import ILLEGAL

class Lists:
    initial = ()
    def step(self, state, op):
        return [*state, op.argument]

class Raises:
    def step(self, state, op):
        raise KeyError(op.f)

class Needs:
    def __init__(self, something):
        pass

class WrongHint:
    def step(self, state, op):
        return op.argument if op.f == "write" else state if op.result == state else ILLEGAL
    def readonly(self, op):
        return True
"""


@pytest.mark.quick(
    "Raises-64-faulty_for_check.py:11: KeyError: 'write'", "WrongHint-2-but the exhaustive search disagrees"
)
@pytest.mark.parametrize(
    ("name", "code", "words"),
    [
        ("Lists", 64, "unhashable type: 'list' (a state must be hashable"),
        ("Raises", 64, "faulty_for_check.py:11: KeyError: 'write'"),
        ("Needs", 64, "missing 1 required positional argument"),
        ("WrongHint", 2, "but the exhaustive search disagrees"),
    ],
)
def test_faulty_custom_model_gives_an_error_and_no_verdict(call, monkeypatch, name, code, words):
    (call.folder / "faulty_for_check.py").write_text(FAULTY)
    monkeypatch.chdir(call.folder)
    monkeypatch.syspath_prepend(str(call.folder))
    answer = call("good.jsonl", "--model", f"faulty_for_check:{name}", "--certificate")
    assert (answer[0], words in answer[1]) == (code, True), answer


def test_reached_limit_gives_unknown(call):
    rows = [line(n, n, "invoke", "enqueue", n % 3) for n in range(26)] + [line(99, 99, "invoke", "dequeue", None)]
    rows += [line(100 + n, n, "ok", "enqueue", n % 3) for n in range(26)] + [line(200, 99, "ok", "dequeue", 7)]
    (call.folder / "hard.jsonl").write_text("\n".join(rows) + "\n")
    code, text = call("hard.jsonl", "--limit-seconds", "0.3", "--json")
    assert code == 2
    assert "limit of 0.3 s" in json.loads(text)["files"][0]["reason"]


def history(*rows, **extra):
    """Sequential operations from rows of (f, argument, result)."""
    lines = []
    for f, argument, result in rows:
        lines += [
            line(len(lines), 0, "invoke", f, argument, **extra),
            line(len(lines) + 1, 0, "ok", f, result, **extra),
        ]
    return "\n".join(lines) + "\n"


FORMS = [
    ("register", [("write", 1, 1), ("read", None, 1)], ("read", None, 2)),
    ("cas-register", [("write", 1, 1), ("cas", [1, 2], [1, 2]), ("read", None, 2)], ("cas", [1, 3], [1, 3])),
    ("mutex", [("acquire", None, None), ("release", None, None)], ("release", None, None)),
    ("set", [("add", 1, 1), ("add", 2, 2), ("remove", 1, 1), ("read", None, [2])], ("read", None, [1, 2])),
    ("counter", [("increment", None, None), ("add", 3, 3), ("read", None, 4)], ("read", None, 3)),
    ("queue", [("enqueue", 1, 1), ("enqueue", 2, 2), ("dequeue", None, 1)], ("dequeue", None, None)),
    (
        "stack",
        [("push", 1, 1), ("push", 2, 2), ("pop", None, 2), ("pop", None, 1), ("pop", None, None)],
        ("pop", None, 1),
    ),
    (
        "multi-register",
        [("txn", [["write", "x", 1], ["read", "y", None]], [["write", "x", 1], ["read", "y", None]])],
        ("txn", [["read", "x", None]], [["read", "x", 2]]),
    ),
    (
        "log",
        [
            ("append", 7, [0, 7]),
            ("append", 8, [1, 8]),
            ("read", {"from": 0}, {"from": 0, "values": [7], "end": False}),
            ("read", {"from": 2}, {"from": 2, "values": [], "end": True}),
        ],
        ("read", {"from": 0}, {"from": 0, "values": [7], "end": True}),
    ),
]


@pytest.mark.quick("multi-register-right7-wrong7", "mutex-right2-wrong2", "queue-right5-wrong5")
@pytest.mark.parametrize(("model", "right", "wrong"), FORMS)
def test_each_model_is_recognised_in_its_documented_form(call, model, right, wrong):
    (call.folder / "h.jsonl").write_text(history(*right))
    code, text = call("h.jsonl", "--json")
    assert (code, json.loads(text)["files"][0]["model"]) == (0, model)
    assert call("h.jsonl", "--model", model)[0] == 0
    (call.folder / "h.jsonl").write_text(history(*right, wrong))
    code, text = call("h.jsonl", "--json")
    (entry,) = json.loads(text)["files"]
    assert (code, entry["model"], entry["anomalies"]) == (1, model, {"nonlinearizable": 1})
    assert 2 * len(right) in entry["witness"] or model == "mutex"


def test_output_shows_operations_as_the_history_writes_them(call):
    rows = [("write", "a", "a"), ("cas", ["a", "b"], ["a", "b"]), ("read", None, None)]
    (call.folder / "h.jsonl").write_text(history(*rows))
    _, text = call("h.jsonl")
    assert "operation 4, read → null, is not possible in any order" in text
    assert "not allowed in any other state: 4 read → null" in text


@pytest.mark.quick
def test_kv_is_recognised_by_its_keys(call):
    right = [("put", "a", "a"), ("append", "b", "b"), ("get", None, "ab")]
    (call.folder / "h.jsonl").write_text(history(*right, key="k"))
    assert json.loads(call("h.jsonl", "--json")[1])["files"][0]["partitions"] == {"k": "holds"}
    (call.folder / "h.jsonl").write_text(history(*right, ("get", None, None), key="k"))
    assert call("h.jsonl")[0] == 1
    (call.folder / "h.jsonl").write_text(history(("append", "b", "b"), key="k"))
    assert json.loads(call("h.jsonl", "--json")[1])["files"][0]["model"] == "kv"
    (call.folder / "h.jsonl").write_text(history(*right))
    assert 'h.jsonl:1: expected a field "key"' in call("h.jsonl")[1]


def test_kv_append_takes_text_only(call):
    (call.folder / "h.jsonl").write_text(history(("put", 5, 5), ("append", "b", "b"), ("get", None, "5b"), key="k"))
    assert call("h.jsonl")[0] == 0
    (call.folder / "h.jsonl").write_text(history(("append", "b", "b"), ("get", None, "5b"), key="k"))
    assert call("h.jsonl", "--model", "kv", "--initial", "5")[0] == 0
    (call.folder / "h.jsonl").write_text(history(("put", "a", "a"), ("append", 5, 5), key="k"))
    assert call("h.jsonl") == (64, f"{call.folder / 'h.jsonl'}:3: expected a text to append, found 5")


def test_history_with_only_skipped_operations_is_unknown(call):
    (call.folder / "h.jsonl").write_text(history(("enqueue", 1, 1), ("dequeue", None, 1)))
    code, text = call("h.jsonl", "--model", "register", "--lenient", "--json")
    (entry,) = json.loads(text)["files"]
    assert (code, entry["reason"], entry["operations"], entry["skipped"]) == (2, "no operations", 0, 2)


def test_key_1_and_key_text_1_are_checked_separately(call):
    rows = [
        line(0, 0, "invoke", "write", 1, key=1),
        line(1, 0, "ok", "write", 1, key=1),
        line(2, 0, "invoke", "read", None, key=1),
        line(3, 0, "ok", "read", 7, key=1),
        line(4, 0, "invoke", "write", 1, key="1"),
        line(5, 0, "ok", "write", 1, key="1"),
    ]
    (call.folder / "h.jsonl").write_text("\n".join(rows) + "\n")
    code, text = call("h.jsonl", "--json")
    assert (code, json.loads(text)["files"][0]["partitions"]) == (1, {"1": "violated"})


@pytest.mark.quick
def test_reads_alone_do_not_identify_the_model(call):
    (call.folder / "h.jsonl").write_text(history(("read", None, None)))
    assert "name one with --model" in call("h.jsonl")[1]
    (call.folder / "h.jsonl").write_text(history(("read", {"from": 0}, {"from": 0, "values": [], "end": True})))
    assert call("h.jsonl")[0] == 0


@pytest.mark.quick('rows4-4-"end": true|false')
@pytest.mark.parametrize(
    ("rows", "number", "words"),
    [
        ([("cas", 1, 1), ("read", None, None)], 1, "[expected, new] of a cas"),
        ([("append", 1, 5), ("read", {"from": 0}, {"from": 0, "values": []})], 2, "[offset, value] of an append"),
        ([("append", 1, [0, 2]), ("read", {"from": 0}, {"from": 0, "values": []})], 2, "the appended value 1"),
        ([("append", 1, [0, 1]), ("read", {"from": -1}, {"from": -1, "values": []})], 3, '{"from": offset} of a read'),
        (
            [("append", 1, [0, 1]), ("read", {"from": 0}, {"from": 0, "values": [1], "end": "yes"})],
            4,
            '"end": true|false',
        ),
        ([("increment", None, None), ("read", None, "x")], 4, "a whole number"),
        ([("add", 1, 1), ("read", None, [1]), ("read", None, 3)], 6, "a list of elements"),
        ([("txn", [["read", "x", None]], [["read", "y", 1]])], 2, "the same steps"),
        ([("txn", [["read", "x", None]], None)], 2, '["read", key, value]'),
        ([("enqueue", None, None), ("dequeue", None, None)], 1, "other than null"),
        ([("write", 1, 1), ("frob", 1, 1)], 3, "one of"),
    ],
)
def test_invalid_value_is_refused_with_its_line_or_skipped_if_lenient(call, rows, number, words):
    (call.folder / "h.jsonl").write_text(history(*rows))
    code, text = call("h.jsonl")
    assert code == 64
    assert f"h.jsonl:{number}: expected" in text
    assert words in text
    code, text = call("h.jsonl", "--lenient", "--json")
    assert code in {0, 2}
    assert json.loads(text)["files"][0]["skipped"] == 1


def shell(*arguments, **options):
    """Runs the command in its own process."""
    command = [sys.executable, "-c", "from tautolog.cli.main import main; main()", *map(str, arguments)]
    return subprocess.run(command, stderr=subprocess.PIPE, text=True, check=False, timeout=120, **options)


@pytest.fixture
def closed():
    """The write end of a pipe whose read end is closed."""
    reading, writing = os.pipe()
    os.close(reading)
    yield writing
    os.close(writing)


@pytest.mark.parametrize(("name", "code"), [("good.jsonl", 0), ("bad.jsonl", 1), ("empty.jsonl", 2)])
@pytest.mark.parametrize("options", [[], ["--json"]])
def test_closed_output_pipe_keeps_the_exit_code_of_check(call, closed, name, code, options):
    ended = shell("check", call.folder / name, *options, stdout=closed)
    assert (ended.returncode, ended.stderr) == (code, "")


@pytest.mark.quick
def test_history_can_come_from_a_pipe(call):
    reading, writing = os.pipe()
    os.write(writing, (call.folder / "bad.jsonl").read_bytes())
    os.close(writing)
    ended = shell("check", "/dev/stdin", stdin=reading, stdout=subprocess.PIPE)
    os.close(reading)
    assert (ended.returncode, ended.stdout[:21]) == (1, "/dev/stdin: violated ")


def test_closed_output_pipe_of_convert_gives_exit_code_2(call, closed):
    ended = shell("convert", call.folder / "good.jsonl", call.folder / "b.edn", stdout=closed)
    assert (ended.returncode, ended.stderr) == (2, "")


@pytest.mark.skipif(not Path("/dev/full").exists(), reason="no /dev/full on this system")
def test_full_disk_error_names_the_file(call):
    good, full = call.folder / "good.jsonl", call.folder / "full.edn"
    full.symlink_to("/dev/full")
    with Path("/dev/full").open("w") as output:
        for arguments in (
            ["check", good],
            ["check", good, "--json"],
            ["check", good, good],
            ["convert", good, call.folder / "b.edn"],
        ):
            ended = shell(*arguments, stdout=output)
            assert (ended.returncode, ended.stderr) == (74, "tautolog: standard output: No space left on device\n")
    ended = shell("convert", good, full, stdout=subprocess.DEVNULL)
    assert (ended.returncode, ended.stderr) == (74, f"tautolog: {full}: No space left on device\n")
    ended = shell("check", good, "--html", "/dev/full", stdout=subprocess.DEVNULL)
    assert (ended.returncode, ended.stderr) == (74, "tautolog: /dev/full: No space left on device\n")


def test_unusual_characters_in_a_history_can_be_printed(call):
    odd = call.folder / "odd.jsonl"
    odd.write_text(history(("put", "[/red] \ud800", "[/red] \ud800"), ("get", None, "\U0001f600"), key="\ud800"))
    for arguments in ([odd], [odd, odd], [odd, "--json"]):
        ended = shell("check", *arguments, stdout=subprocess.PIPE, env={**os.environ, "PYTHONIOENCODING": "utf-8"})
        assert (ended.returncode, ended.stderr) == (1, "")


def test_table_does_not_interpret_markup_in_values(call):
    odd = call.folder / "odd [red].jsonl"
    odd.write_text(history(("write", 1, 1), ("read", None, "[/x]")))
    colors = {**os.environ, "FORCE_COLOR": "1", "COLUMNS": "200"}
    shown = shell("check", odd, odd, stdout=subprocess.PIPE, env=colors).stdout
    assert "odd [red].jsonl" in re.sub(r"\s+", " ", shown)
    assert "'[/x]' was read and never written" in shown


@pytest.mark.quick
def test_convert_chooses_the_format_by_suffix(call):
    for target in ("a.edn", "a.packed", "b.jsonl"):
        assert call("good.jsonl", target, command=convert)[0] in {0, None}
    assert call("a.edn", "c.jsonl", command=convert)[0] in {0, None}
    assert call("c.jsonl", "b.jsonl", "a.packed", "a.edn")[0] == 0
    assert call("good.jsonl", "a.jsonl.edn.txt.edn", command=convert)[0] in {0, None}
    code, text = call("good.jsonl", "--format", "edn", "x.packed", command=convert)
    assert code == 64, text


@pytest.mark.quick
def test_html_option_writes_a_page(call):
    page = call.folder / "page.html"
    code = (
        CliRunner()
        .invoke(check, [str(call.folder / "bad.jsonl"), "--html", str(page)], standalone_mode=False)
        .return_value
    )
    assert code == 1
    assert "nonlinearizable" in page.read_text()


def test_completion_without_invocation_is_malformed(call):
    (call.folder / "alone.jsonl").write_text(line(0, 0, "ok", "read", 1) + "\n")
    code, text = call("alone.jsonl")
    assert code == 64
    assert "alone.jsonl:1: expected an invocation by process 0" in text
    assert call("alone.jsonl", "--lenient")[0] == 2


@pytest.mark.quick
def test_unknown_function_is_refused_with_its_line(call):
    (call.folder / "odd.jsonl").write_text(register(1) + line(4, 2, "invoke", "frobnicate", 1) + "\n")
    code, text = call("odd.jsonl")
    assert code == 64
    assert "odd.jsonl:5: expected one of" in text
    assert text.endswith("found frobnicate")
    code, text = call("odd.jsonl", "--lenient", "--json")
    assert code == 0
    assert json.loads(text)["files"][0]["skipped"] == 1


@pytest.mark.quick
def test_initial_state_of_a_kv_store(call):
    rows = [
        (number, 0, kind, "get", {"key": key, **({"value": value} if kind == "ok" else {})})
        for number, (kind, key, value) in enumerate(
            [("invoke", "x", ""), ("ok", "x", "q"), ("invoke", "y", ""), ("ok", "y", "")]
        )
    ]
    (call.folder / "store.jsonl").write_text("\n".join(line(*row) for row in rows) + "\n")
    assert call("store.jsonl")[0] == 1
    assert call("store.jsonl", "--initial", '{"x": "q"}')[0] == 0
    assert call("store.jsonl", "--initial", '{"x": "r"}')[0] == 1
    assert call("store.jsonl", "--initial", '"q"')[0] == 1


@pytest.mark.quick
def test_add_and_read_are_recognised_as_set_or_counter(call):
    def added_and_read(read):
        rows = [(0, 0, "invoke", "add", 1), (1, 0, "ok", "add", 1), (2, 0, "invoke", "read", None)]
        return "\n".join(line(*row) for row in (*rows, *([(3, 0, "ok", "read", read)] if read else ()))) + "\n"

    (call.folder / "h.jsonl").write_text(added_and_read(None))
    assert call("h.jsonl")[0] == 64
    for read, model in (([1], "set"), (1, "counter")):
        (call.folder / "h.jsonl").write_text(added_and_read(read))
        assert f"with the model {model})" in call("h.jsonl")[1]
