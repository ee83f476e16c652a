"""`prove`, `explore` and `conform` take a user's model from a file, and name the line of each mistake in it."""

import importlib.util
import inspect
import json
import re
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner

from support.lock_model import LOCK
from tautolog.cli.errors import USAGE
from tautolog.cli.main import tautolog
from tautolog_modelcheck.model_files import load_file
from tautolog_spec import language
from tautolog_spec.models import MODULES

WEAK = "import attrs\nWEAK = attrs.evolve(MODEL, name='weak', invariants=(exclusive,))\n"
PROVE = ("prove", "--jobs", "1")
COMMANDS = [
    (*PROVE, "lock.py"),
    ("prove", "lock.py", "--bounded", "2"),
    ("explore", "lock.py", "Node=2"),
    ("conform", "trace.jsonl", "--model", "lock.py"),
]


@pytest.fixture(autouse=True)
def in_a_folder(monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    write("lock.py", LOCK)
    write_trace("lock")


def write(path, text):
    Path(path).parent.mkdir(exist_ok=True)
    Path(path).write_text(text, encoding="utf-8")


def write_trace(model):
    write("trace.jsonl", json.dumps({"model": model, "bounds": {"Node": 2}}) + '\n{"action": "take"}\n')


def run(*arguments):
    """Return the exit code, and the standard output or the message of an error."""
    result = CliRunner().invoke(tautolog, arguments, standalone_mode=False)
    if result.exception is None:
        return result.return_value, result.stdout
    return result.exception.exit_code, result.exception.message


@pytest.mark.slow
@pytest.mark.parametrize("command", COMMANDS, ids=" ".join)
def test_each_command_takes_a_file(command):
    code, output = run(*command)
    assert (code, "lock" in output) == (0, True)


@pytest.mark.slow
def test_name_chooses_a_variable_and_the_counterexample_comes_back_from_other_processes():
    write("lock.py", LOCK + WEAK)
    code, output = run("prove", "lock.py", "lock.py:WEAK", "--jobs", "2")
    assert code == 1
    assert output.startswith("lock\t8\t8\t")
    assert "weak: consecution take exclusive: failed" in output


def test_trace_of_a_bug_conforms_only_without_the_fix():
    assert run("explore", "lock.py", "Node=2", "--without", "ASK", "--trace", "bug.jsonl")[0] == 1
    assert run("conform", "bug.jsonl", "--model", "lock.py", "--without", "ASK", "--steps-only")[0] == 0
    code, output = run("conform", "bug.jsonl", "--model", "lock.py:MODEL")
    assert (code, "line 3 is impossible in lock" in output) == (1, True)


def test_only_model_of_a_file_may_have_any_name_and_prints_stay_out_of_json():
    write("lock.py", LOCK.replace("MODEL =", "print('hello')\nMINE ="))
    code, output = run("explore", "lock.py", "Node=2", "--json")
    assert (code, json.loads(output)["distinct"]) == (0, 3)


@pytest.mark.parametrize("model", ["lock.py", "lock.py:MODEL", "./lock.py", "lock", "lock:MODEL"])
def test_trace_never_runs_a_file(model, monkeypatch, tmp_path):
    monkeypatch.syspath_prepend(tmp_path)
    write("lock.py", LOCK + "with open('runs', 'a') as file: file.write('x')")
    write_trace(model)
    code, message = run("conform", "trace.jsonl")
    assert (code, message.endswith("add --model FILE.py"), Path("runs").exists()) == (USAGE, True, False)
    assert run("conform", "trace.jsonl", "--model", "lock.py")[0] == 0
    assert Path("runs").read_text(encoding="utf-8") == "x"


@pytest.mark.parametrize(
    ("right", "wrong", "line", "problem"),
    [
        ("def give_back(node):", "def give_back(node)", 13, "SyntaxError: expected ':'"),
        ("requires=(holds(node),)", "requires=(hold(node),)", 15, "NameError: name 'hold' is not defined"),
        ("requires=(holds(node),)", "requires=(holds(node, node),)", 15, "holds(Node) has 1 arguments, got 2"),
        ("holds(a) & holds(b)", "holds(a) and holds(b)", 17, "`holds(a)` has no truth value in Python"),
        ('Sort("Node")', "Sort(3)", 3, "the first argument of a sort is its name"),
        ('"holds", Node', "Node", 4, "the first argument of a relation is its name"),
        ('"holds", Node', '"holds", "Node"', 4, "relation holds takes sorts"),
        ("@action(Node)\ndef take", "@action\ndef take", 7, "@action(…) takes sorts"),
        ("@action(Node)\ndef take", "\ndef take", 21, "`actions` of model lock has take, which is no Action"),
        ("(exclusive, taken)", "(exclusive)", 21, "`invariants` of model lock must be a tuple"),
        ("(exclusive, taken)", "iter([exclusive])", 21, "`invariants` of model lock must be a tuple"),
        ("(holds, free)", "(holds,)", 19, "invariant taken uses free(), which the model does not list"),
        ('"exclusive", one_holder', '"exclusive", True', 18, "invariant exclusive: expected a formula"),
        ("holds.remove(node)", "free.remove()", 13, "action give_back, update of free: there are two updates"),
        ("holds.remove(node)", "holds.remove(..., where=lambda n: True)", 13, "action give_back, update of holds: exp"),
        ("(holds(node),), up", "(free and holds(node),), up", 15, "the relation free has no truth value in Python"),
        ("(holds(node),), up", "(TRUE if node else FALSE,), up", 15, "the variable node has no truth value in Python"),
        ("holds.remove(node), free", "holds.remove(node) and free", 15, "the update of holds has no truth value"),
        ("(take, give_back)", "(take and give_back,)", 23, "the action take has no truth value in Python"),
        ("(exclusive, taken)", "(taken or exclusive,)", 23, "the invariant taken has no truth value in Python"),
        ('returns the lock."""', 'returns the lock."""\n    free.remove()', 15, "`free.remove()` has no effect here"),
        ('returns the lock."""', 'returns the lock."""\n    ~free()', 15, "`~free()` has no effect here"),
        ("@action(Node)\ndef take", "@action(Node, only_with='A', only_without='B')\ndef take", 7, "@action(…) takes"),
        ("free.insert()))\n\none", "free.insert())) or Step()\n\none", 15, "Python drops a side of `Step("),
        ("(holds(node),), up", "(holds(node),) or (free(),), up", 15, "Python drops a side of `(holds(node),) or"),
        ("(take, give_back)", "(take,) and (give_back,)", 23, "Python drops a side of `(take,) and"),
        ("(holds(node),), up", "() if free() == False else (), up", 15, "`free() == False` is decided by Python"),
        ("(holds(node),), up", "() if True != free() else (), up", 15, "`True != free()` is decided by Python"),
        ("(holds(node),), up", "() if free() is True else (), up", 15, "`free() is True` is decided by Python"),
        ('returns the lock."""', 'returns the lock."""\n    free.remove(),', 15, "`(free.remove(),)` has no effect"),
        ('Node = Sort("Node")', "raise SystemExit(0)", 3, "SystemExit: 0"),
    ],
)
def test_mistake_gets_its_line(right, wrong, line, problem):
    assert LOCK.count(right) == 1
    write("lock.py", LOCK.replace(right, wrong))
    for command in COMMANDS:
        code, message = run(*command)
        assert code == USAGE
        assert message.startswith(f"lock.py: line {line}: {problem}")


@pytest.mark.parametrize("size", [1, 2])
def test_mistake_in_a_frame_gets_its_line(size):
    frame = f"frame=lambda sizes: ({{}}, {{}}) if sizes['Node'] != {size} else 1 / 0, actions="
    write("lock.py", LOCK.replace("actions=", frame))
    for command in COMMANDS[2:]:
        code, message = run(*command)
        assert (code, "lock.py: line 23: ZeroDivisionError" in message) == (USAGE, True)


@pytest.mark.parametrize(
    ("source", "arguments", "problem"),
    [
        (LOCK, ["other.py"], "other.py: No such file or directory"),
        (LOCK, ["lock"], "for your own, write FILE.py"),
        (LOCK, ["lock.py:take"], "lock.py has no model in a variable 'take'; write lock.py:MODEL"),
        ((LOCK + WEAK).replace("MODEL", "A"), ["lock.py"], "write lock.py:A or lock.py:WEAK"),
        ("", ["lock.py"], "lock.py has no model; end it with MODEL = Model(…)"),
        (LOCK.replace("(exclusive, taken)", "(taken,)"), ["lock.py"], "nothing to prove: list a guarantee"),
        (LOCK.replace("(take, give_back)", "()"), ["lock.py"], "lists no `actions`"),
        (LOCK, ["lock.py", "lock.py:MODEL", "--smtlib", "out"], "--smtlib would overwrite"),
    ],
    ids=["no file", "no suffix", "no variable", "two models", "no model", "no guarantee", "no action", "namesakes"],
)
def test_wrong_choice_of_a_model_is_explained(source, arguments, problem):
    write("lock.py", source)
    code, message = run(*PROVE, *arguments)
    assert code == USAGE
    assert problem in message


@pytest.mark.parametrize(
    ("right", "wrong", "problem"),
    [("(exclusive, taken)", "(taken,)", "list a guarantee"), ("(take, give_back)", "()", "lists no `actions`")],
)
def test_exploration_of_nothing_does_not_hold(right, wrong, problem):
    write("lock.py", LOCK.replace(right, wrong))
    code, message = run("explore", "lock.py", "Node=2")
    assert (code, problem in message) == (USAGE, True)
    assert run("explore", "lock.py", "Node=2", "--walk", "1", "--no-strict")[0] == 0


def with_rigid_relation(arguments):
    source = LOCK.replace("one_holder =", 'boss = rigid("boss", Node, meaning="it goes first")\none_holder =')
    write("lock.py", source.replace("(holds, free)", "(holds, free, boss)").replace("actions=", f"{arguments}actions="))


@pytest.mark.parametrize(
    ("facts", "problem"),
    [
        (None, "needs a `frame` that fills its rigid relations: boss"),
        ("{'boss': [], 'holds': [(0,)]}", "`frame` fills holds, which is no rigid relation"),
        ("{'boss': [0]}", "`frame` gives boss(Node) the row 0"),
        ("{'boss': [(0, 1)]}", "`frame` gives boss(Node) the row (0, 1)"),
        ("{'boss': [('0',)]}", "`frame` gives boss(Node) the row ('0',)"),
    ],
)
def test_rigid_relation_is_not_empty_by_mistake(facts, problem):
    with_rigid_relation(f"frame=lambda sizes: ({{}}, {facts}), " if facts else "")
    for command in COMMANDS[2:]:
        code, message = run(*command)
        assert (code, problem in message) == (USAGE, True)


@pytest.mark.slow
@pytest.mark.parametrize("frame", ["", "frame=lambda sizes: ({}, {'boss': [(0,)]}), "])
def test_proof_needs_no_frame(frame):
    with_rigid_relation(frame)
    assert run("prove", "lock.py", "--jobs", "2")[0] == 0


def test_bounded_check_does_not_hold_because_the_axioms_contradict_each_other():
    with_rigid_relation("axioms=(exists(Node, lambda n: boss(n)), forall(Node, lambda n: ~boss(n))), ")
    code, message = run("prove", "lock.py", "--bounded", "2", "--without", "ASK")
    assert (code, "contradict each other" in message) == (USAGE, True)


@pytest.mark.parametrize(
    ("guard", "unreached"),
    [("holds(node)", []), ("picked(node)", []), ("holds(node), picked(node), free()", ["action give_back"])],
)
def test_exploration_names_an_action_that_never_happens(guard, unreached):
    source = LOCK.replace("(holds(node),), up", f"(holds(node), {guard}), up").replace("free), (", "free, picked), (")
    write("lock.py", source.replace("free = ", 'picked = choice("picked", Node, meaning="any nodes")\nfree = '))
    code, output = run("explore", "lock.py", "Node=2", "--json")
    assert (code, json.loads(output)["unreached"]) == (2 if unreached else 0, unreached)


@pytest.mark.parametrize(
    "update", ["only_without('WAIT', free.insert())", "free.insert(where=lambda: when('WAIT', FALSE))"]
)
def test_fix_may_change_the_initial_state(update):
    write("lock.py", LOCK.replace("(free.insert(),),", f"({update},),"))
    results = [run("explore", "lock.py", "Node=2", "--json", *options) for options in ([], ["--without", "WAIT"])]
    assert [json.loads(output)["distinct"] for _, output in results] == [1, 3]


def warnings_of(*arguments):
    return CliRunner().invoke(tautolog, arguments, standalone_mode=False).stderr.splitlines()


def test_part_that_no_model_lists_gets_a_warning():
    write("lock.py", LOCK + WEAK)
    assert warnings_of("explore", "lock.py:WEAK", "Node=2") == []
    write("lock.py", LOCK.replace("(take, give_back)", "(take,)").replace("(exclusive, taken)", "(exclusive,)"))
    assert warnings_of("explore", "lock.py", "Node=2", "--no-strict") == [
        "lock.py: line 13: warning: the action give_back is left out, because no model lists it",
        "lock.py: line 19: warning: the invariant taken is left out, because no model lists it",
    ]


def test_proof_says_that_it_leaves_out_liveness():
    write("lock.py", LOCK.replace("actions=", "liveness=(Liveness('never', TRUE, FALSE, (), 'No.', ''),), actions="))
    (warning,) = warnings_of("prove", "lock.py", "--bounded", "0")
    assert warning == "lock.py: only `tautolog explore` checks the liveness guarantee never"


def test_program_may_still_ask_whether_it_has_a_part():
    model = load_file("lock.py", pytest.fail)
    action = model.actions[0]
    assert all([action, *action.parameters, *action.updates, *model.relations, *model.invariants])


@pytest.mark.slow
def test_each_shipped_model_is_a_valid_file():
    for name, module in MODULES.items():
        model = load_file(importlib.util.find_spec(f"tautolog_spec.models.{module}").origin, pytest.fail)
        assert model.name == name
        model.bound_names()  # it calls the frame


def test_each_file_imports_its_own_neighbours():
    path = list(sys.path)
    for folder, source in {"good": LOCK, "bad": LOCK.replace("requires=(holds(node),)", "requires=(hold,)")}.items():
        write(f"{folder}/lock_parts.py", source)
        write(f"{folder}/main.py", "from lock_parts import MODEL")
    assert run("explore", "good/main.py", "Node=2")[0] == 0
    code, message = run("explore", "bad/main.py", "Node=2")
    assert (code, "lock_parts.py: line 15: NameError" in message) == (USAGE, True)
    assert sys.path == path


def test_reference_has_each_name_of_the_language():
    page = (Path(__file__).parents[3] / "docs/reference/models.md").read_text(encoding="utf-8")
    documented = set(re.findall(r"`@?(\w+)", page))
    names = set(re.findall(r"(?m)^from .* as (\w+)$", inspect.getsource(language)))
    assert len(names) > 30
    assert names - documented == set()
