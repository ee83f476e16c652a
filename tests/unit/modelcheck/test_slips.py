"""A slip in a model file gets a warning, which makes the verdict unknown. A correct model gets none."""

import json
import re
from pathlib import Path

import pytest

from support.lock_model import outcome, write_lock
from tautolog_modelcheck.explore.search import explore
from tautolog_modelcheck.model_files import load_file
from tautolog_modelcheck.prove.obligations import Prover, prove

PROVE = ("prove", "lock.py", "--jobs", "1")
EXPLORE = ("explore", "lock.py", "Node=2")
CONFORM = ("conform", "trace.jsonl", "--model", "lock.py")
STEAL = '''
@action(Node{})
def steal(node):
    """The node takes the lock from another one."""
    return Step(requires=({},), updates=(holds.insert(node),))
'''
OBSERVE = STEAL.format("", "free()").replace("holds.insert(node),", "")
DOUBLED = [("free = ", 'doubled = ghost("doubled", meaning="")\nfree = '), ("free), (", "free, doubled), (")]


@pytest.fixture(autouse=True)
def in_a_folder(monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    Path("trace.jsonl").write_text('{"model": "lock", "bounds": {"Node": 2}}\n{"action": "take"}\n', encoding="utf-8")


def before_the_model(source):
    return "MODEL = ", f"import attrs\n{source}\nMODEL = "


def with_argument(argument):
    return "actions=", f"{argument}, actions="


def assert_warns(command, text):
    code, output, errors = outcome(*command)
    assert code == 2
    assert text in errors
    assert "--no-strict" in errors
    assert not re.search(r"\tholds\t\d|conforms to lock|proved: ", output + errors)
    assert outcome(*command, "--no-strict")[0] == 0


@pytest.mark.quick("command0", "command4")
@pytest.mark.parametrize("command", [PROVE, (*PROVE, "--bounded", "1"), EXPLORE, (*EXPLORE, "--walk", "1"), CONFORM])
def test_only_a_warning_fails_a_command(command):
    write_lock()
    assert outcome(*command)[0] == 0
    write_lock(("(take, give_back)", "(take,)"))
    assert_warns(command, "lock.py: line 13: warning: the action give_back is left out")


def test_option_strict_is_the_default():
    write_lock(("(take, give_back)", "(take,)"))
    assert outcome(*EXPLORE, "--strict")[0] == 2


def test_functions_are_strict_too():
    write_lock(with_guarantee(EMPTY), before_the_model(STEAL.format("", "FALSE")), ("back),", "back, steal),"))
    model = load_file("lock.py", print)
    explored, proof = explore(model, {"Node": 2}), prove(model)
    assert (explored.verdict, explored.unreached) == ("unknown", ("premise of mine", "action steal"))
    assert [str(result.obligation) for result in proof.failed] == ["vacuity steal", "vacuity mine"]
    assert not proof.refuted
    assert explore(model, {"Node": 2}, strict=False).verdict == "holds"
    assert not prove(model, strict=False).failed


def test_configuration_may_name_what_its_bounds_do_not_reach():
    two = "Reachable('two', exists(Node, Node, lambda a, b: holds(a) & ~holds(b)), '')"
    stated = "Configuration({'Node': 1}, 2, 2, unreached=('two',))"
    write_lock(with_argument(f"reachable=({two},)"))
    assert outcome("explore", "lock.py", "Node=1")[0] == 2
    write_lock(with_argument(f"reachable=({two},), configurations=({stated},)"))
    assert outcome("explore", "lock.py")[::2] == (0, "lock: as the model states, these bounds do not reach: two\n")


@pytest.mark.parametrize("command", [PROVE, EXPLORE])
def test_violation_keeps_its_exit_code_after_a_warning(command):
    write_lock(("(take, give_back)", "(take,)"))
    assert outcome(*command, "--without", "ASK")[0] == 1


@pytest.mark.parametrize(
    ("source", "warning"),
    [
        ("safety('lost', FALSE, meaning='', source='')", "line 22: warning: the invariant lost is left out"),
        ("more = [safety('a' + 'b', FALSE, meaning='', source='')]", "line 22: warning: the invariant ab is left out"),
        ("exclusive = safety('exclusive', one_holder, meaning='', source='')", "line 18: warning: the invariant excl"),
        ("Reachable('held', ~free(), '')", "line 22: warning: the reachable held is left out"),
        ("Liveness('ends', TRUE, FALSE, (), '', '')", "line 22: warning: the liveness ends is left out"),
        ("@lemma(take)\ndef step(node): return TRUE", "line 23: warning: the lemma step is left out"),
        ("attrs.evolve(take, requires=())", "warning: the action take is left out"),
        ("def steal(node): return Step()", "line 22: warning: the function steal is left out"),
        ("never_free = ~free()", "line 22: warning: the formula never_free is left out"),
        ("exists(Node, lambda n: holds(n))", "line 22: warning: this formula is left out"),
        ("def both_ways():\n    return 1\n    return 2", "line 24: warning: this line is left out"),
        ("rule = ~free()\nrule = free()\nstr(rule)", "line 22: warning: the formula rule is left out, because line 23"),
        ("def guard(node):\n    idle = ~holds(node)\n    return free()", "line 23: warning: the formula idle is left"),
        ("forgotten = holds.insert(...)", "line 22: warning: an update of holds is left out"),
        (STEAL.format("", "holds(node)").replace("steal", "give_back"), "line 12: warning: the action give_back is"),
    ],
)
def test_part_that_the_file_creates_and_loses_gets_a_warning(source, warning):
    write_lock(before_the_model(source))
    assert_warns(EXPLORE, warning)


def test_copy_of_a_model_that_drops_a_part_gets_a_warning():
    write_lock(end="import attrs\nMODEL = attrs.evolve(MODEL, actions=(take,))\n")
    assert_warns(EXPLORE, "the action give_back is left out")


@pytest.mark.parametrize(
    ("edits", "end"),
    [
        ([before_the_model("take = attrs.evolve(attrs.evolve(take, name='get'), name='obtain')")], ""),
        ([before_the_model("from parts import extra")], ""),
        ([before_the_model(STEAL.format(", only_without='KIND'", "TRUE")), ("back),", "back, steal),")], "MODEL = MODEL.without()"),
        ([], "MODEL.without('ASK')"),
        ([before_the_model("members = [node for node in range(3) if 5 >> node & 1]")], ""),
        ([before_the_model("assert one_holder != taken.formula and one_holder in [TRUE, one_holder]")], ""),
        ([before_the_model("import copy; take = copy.copy(take)")], ""),
        ([before_the_model("take = Action(**attrs.asdict(take, recurse=False))")], ""),
        ([before_the_model("step = Step()\nif step and not None: assert [s for s in (None, step) if s]")], ""),
        ([before_the_model("step = Step((free(),))\nassert (step or Step()).requires\nstep = step or Step()")], ""),
        ([before_the_model("def names(free):\n    holds = []\n    holds.append(free)\n    free.sort()")], ""),
        ([], "from os.path import exists\nassert exists('lock.py') == True"),
        ([before_the_model("rule = free()\nrule = rule & TRUE\nstr(rule)")], ""),
        ([before_the_model(OBSERVE), ("back),", "back, steal),")], ""),
        ([("(holds(a) & holds(b)) >> (a == b)", "(holds(a) & holds(b) & (a != b)) >> FALSE")], ""),
    ],
    ids=[
        "original", "import", "decided fix", "unused variant", "integers", "comparison of objects", "shallow copy",
        "asdict", "optional step", "default step", "hidden relation", "other exists", "extended formula",
        "no updates", "negation",
    ],
)  # fmt: skip
def test_correct_file_gets_no_warning(edits, end):
    source = "from tautolog_spec.language import *\nextra = safety('extra', TRUE, meaning='', source='')"
    Path("parts.py").write_text(source, encoding="utf-8")
    write_lock(*edits, end=end)
    code, _, errors = outcome(*EXPLORE)
    assert (code, errors) == (0, "")


def test_part_that_a_function_of_a_neighbour_creates_for_the_file_gets_a_warning():
    source = "from tautolog_spec.language import *\ndef make(): return safety('made', TRUE, meaning='', source='')"
    Path("parts.py").write_text(source, encoding="utf-8")
    write_lock(before_the_model("import parts; parts.make()"))
    assert_warns(EXPLORE, "lock.py: line 22: warning: the invariant made is left out")


@pytest.mark.parametrize(
    ("formula", "warns"),
    [
        ("a & b >> c", True),
        ("a >> b | c", True),
        ("(a) >> (b) & (c)", True),
        ("a | b >> c | a", True),
        ("a >> b >> c", True),
        ("(a & b) >> c", False),
        ("a & (b >> c)", False),
        ("(a >> b) | (b >> c)", False),
        ("a >> (b >> c)", False),
    ],
)
@pytest.mark.parametrize("file", ["lock.py", "parts.py"])
def test_implication_without_parentheses_gets_a_warning(formula, warns, file):
    source = f"from tautolog_spec.language import TRUE; a = b = c = TRUE; str({formula})"
    Path("parts.py").write_text(source, encoding="utf-8")
    write_lock(before_the_model(source if file == "lock.py" else "import parts"))
    code, _, errors = outcome(*EXPLORE)
    assert (code, f"{file}: line" in errors) == (2 if warns else 0, warns)


@pytest.mark.parametrize(
    ("guard", "warning"),
    [
        ("tuple([holds(node)]) or (free(),)", "Python keeps only one side of"),
        ("() if holds(node) == free() else (holds(node),)", "`holds(node) == free()` is decided by Python"),
        ("([a := Step((holds(node),)), a][0] or Step((free(),))).requires", "Python keeps only one side of"),
        ("tuple(g for g in (holds(node), False) if g != False)", "Python compares a formula with True or False"),
        ("(holds(node), node == node)", "`node == node` compares a variable with itself"),
    ],
)
def test_choice_that_python_makes_gets_a_warning(guard, warning):
    write_lock(("(holds(node),), up", f"{guard}, up"))
    assert_warns(EXPLORE, f"line 15: warning: {warning}")


@pytest.mark.parametrize("update", ["", "doubled.remove(), ", "doubled.insert(where=lambda: FALSE), "])
def test_relation_that_nothing_fills_gets_a_warning(update):
    write_lock(*DOUBLED, ("holds.insert(node), ", f"holds.insert(node), {update}"))
    assert_warns(EXPLORE, "line 5: warning: the relation doubled is always empty")


@pytest.mark.parametrize("guard", ["FALSE", "when('A', FALSE, FALSE)"])
def test_action_whose_guard_is_false_does_not_vanish(guard):
    write_lock(before_the_model(STEAL.format("", guard)), ("back),", "back, steal),"))
    assert_warns(EXPLORE, "warning: the action steal never happens, because its guard is FALSE")
    Path("trace.jsonl").write_text('{"model": "lock"}\n{"action": "steal"}\n', encoding="utf-8")
    code, output, _ = outcome(*CONFORM)
    assert (code, "steal is impossible: its guard is FALSE" in output) == (1, True)


def test_action_that_only_a_fix_disables_gets_no_warning():
    write_lock(before_the_model(STEAL.format("", "when('KIND', FALSE)")), ("back),", "back, steal),"))
    assert outcome(*EXPLORE)[0] == 0


def with_guarantee(formula, meaning="''"):
    return "(exclusive, taken)", f"(exclusive, taken, safety('mine', {formula}, meaning={meaning}, source=''))"


EMPTY = "forall(Node, lambda n: (holds(n) & ~holds(n)) >> free())"


@pytest.mark.quick("options1")
@pytest.mark.parametrize("options", [(), ("--bounded", "1")])
def test_guarantee_that_needs_no_guard_gets_a_warning(options):
    write_lock(with_guarantee(EMPTY))
    assert_warns((*PROVE, *options), "warning: the guarantee mine is proved even without any guard")
    write_lock(with_guarantee(EMPTY, "BY_CONSTRUCTION"))
    assert outcome(*PROVE, *options)[0] == 0


@pytest.mark.slow
def test_guarantee_that_a_fix_in_an_update_keeps_is_not_empty():
    update = "doubled.insert(where=lambda: when('ONCE', FALSE)), "
    write_lock(*DOUBLED, ("holds.insert(node), ", f"holds.insert(node), {update}"), with_guarantee("~doubled()"))
    assert outcome(*PROVE)[0] == 0


def test_guarantee_is_not_called_empty_if_the_solver_cannot_decide(monkeypatch):
    solve = Prover.solve

    def undecided_alone(prover, assertions):
        return ("unknown", None, None) if len(prover.model.invariants) == 1 else solve(prover, assertions)

    monkeypatch.setattr(Prover, "solve", undecided_alone)
    write_lock(with_guarantee(EMPTY))
    assert outcome(*PROVE)[0] == 0


def with_liveness(trigger, goal="free()"):
    return with_argument(f"liveness=(Liveness('ends', {trigger}, {goal}, ('give_back',), '', ''),)")


def test_remark_about_liveness_does_not_fail_a_strict_proof():
    write_lock(with_liveness("~free()"))
    assert [outcome(*command)[0] for command in (PROVE, EXPLORE)] == [0, 0]


@pytest.mark.parametrize(
    ("edit", "unreached"),
    [
        (("(holds(node),), up", "(holds(node), free()), up"), "action give_back"),
        (with_argument("reachable=(Reachable('both', ~one_holder, ''),)"), "both"),
        (("holds.remove(node), free.insert()", "holds.insert(node),"), "effect of give_back"),
        (("holds.remove(node), free.insert()", "holds.remove(..., where=lambda n: free()),"), "effect of give_back"),
        (("(holds(a) & holds(b))", "(holds(a) & holds(b) & free())"), "premise of exclusive"),
        (with_liveness("~one_holder"), "trigger of ends"),
        (with_liveness("free()"), "trigger of ends"),
    ],
)
def test_what_never_happens_fails_a_strict_exploration(edit, unreached):
    write_lock(edit)
    assert_warns(EXPLORE, f"not reached: {unreached}")
    code, output, _ = outcome(*EXPLORE, "--json")
    assert (code, json.loads(output)["verdict"], json.loads(output)["unreached"]) == (2, "unknown", [unreached])


@pytest.mark.parametrize("options", [(), ("--symmetric",)])
def test_false_auxiliary_invariant_gets_a_warning_with_its_trace(options):
    write_lock(("holds(n) >> ~free()", "holds(n) >> free()"))
    assert_warns((*EXPLORE, *options), "the auxiliary invariant taken is false after 1 step, so no proof can use it")
    assert "1  take(node=node" in outcome(*EXPLORE, *options)[2]


@pytest.mark.parametrize("command", [EXPLORE, CONFORM])
@pytest.mark.parametrize("element", [2, -1])
def test_row_of_the_frame_outside_of_its_sort_gets_a_warning(command, element):
    boss = [before_the_model("boss = rigid('boss', Node, meaning='')"), ("free), (", "free, boss), (")]
    write_lock(*boss, with_argument("frame=lambda sizes: ({}, {'boss': [(1,)]})"))
    assert outcome(*command)[0] == 0
    write_lock(*boss, with_argument(f"frame=lambda sizes: ({{}}, {{'boss': [({element},)]}})"))
    assert_warns(command, f"the row ({element},) that `frame` gives boss(Node) has no effect, because Node has 0 to 1")


def test_empty_log_gets_a_warning():
    write_lock()
    Path("trace.jsonl").write_text('{"model": "lock", "bounds": {"Node": 2}}\n{"hidden": 1}\n', encoding="utf-8")
    assert_warns(CONFORM, "trace.jsonl: warning: the log has no action")


@pytest.mark.quick("s < t-1")
@pytest.mark.parametrize(("formula", "code"), [("TRUE | (s < t)", 0), ("s < t", 1)])
def test_sort_that_only_a_lemma_uses_needs_no_size(formula, code):
    source = f"@lemma(take)\ndef step(node): return forall(*[Sort('Time', ordered=True)] * 2, lambda s, t: {formula})"
    write_lock(before_the_model(source), with_argument("lemmas=(step,)"))
    assert [outcome(*command)[0] for command in (PROVE, EXPLORE)] == [code, 0]


@pytest.mark.slow
def test_piped_proof_says_that_it_is_proved():
    write_lock()
    code, output, errors = outcome(*PROVE)
    assert (code, output.split("\t")[:3], errors) == (0, ["lock", "8", "8"], "proved: all 8 obligations of lock\n")
    assert outcome(*PROVE, "--without", "ASK")[2] == outcome(*PROVE, "--json")[2] == ""
    write_lock(with_guarantee(EMPTY))
    assert outcome(*PROVE, "--no-strict")[2].endswith("obligations of lock, but with 1 warning\n")
    assert "proved: " not in outcome(*PROVE)[2]


@pytest.mark.parametrize("command", ["prove", "explore"])
def test_mistyped_model_gets_a_suggestion(command):
    assert "there is no model replication_elr (did you mean replication-elr?)" in outcome(command, "replication_elr")[2]
    assert "did you mean" not in outcome(command, "xyz")[2]


BROADCAST = '''\
from tautolog_spec.language import *

Node = Sort("Node")
knows = relation("knows", Node, meaning="the node has the decision")

@action(Node)
def receive(node):
    """The message stays in the network."""
    return Step(updates=(knows.insert(node),))

all_learn = Liveness("all_learn", TRUE, forall(Node, lambda n: knows(n)), FAIR, "", "")
MODEL = Model("broadcast", "", "", (knows,), (), (receive,), (), liveness=(all_learn,))
'''


@pytest.mark.parametrize(("fair", "code"), [("('receive',)", 0), ("()", 1)])
def test_step_that_changes_nothing_is_no_fair_step(fair, code):
    Path("broadcast.py").write_text(BROADCAST.replace("FAIR", fair), encoding="utf-8")
    assert outcome("explore", "broadcast.py", "Node=2")[0] == code
