"""The sets of `benchmarks/bug_sets/`, and their edits."""

import pytest
from benchmarks.bugs import edits
from benchmarks.bugs.sets import ROOT, SETS, Bug, Edit, bugs_of, read_set

from support.bugs import TESTED, chosen_bugs
from tautolog.sim.stepped import cluster

EDIT = "name = 'a'\nfile = 'f'\nold = 'x'\nnew = 'y'\n"


@pytest.mark.parametrize("name", sorted(path.stem for path in SETS.glob("*.toml")))
def test_each_bug_of_a_set_fits_the_source(name):
    """If this fails, write the same bug for today's source."""
    assert bugs_of(name)
    outdated = {}
    for bug in bugs_of(name).values():
        try:
            edits.edited(bug)
        except edits.DoesNotApply as error:
            outdated[bug.name] = str(error)
    assert outdated == {}


@pytest.mark.parametrize("name", TESTED)
def test_bug_that_a_test_injects_fits_the_loaded_functions(name):
    for bug in chosen_bugs(name):
        edits.inject(bug, lambda *_: None)


def test_edit_changes_only_its_function_and_only_for_one_test():
    bug = Bug("a", [Edit("sim/stepped/cluster.py", "node_id}", "node_id + 1}", "host_of")])
    with pytest.MonkeyPatch.context() as patch:
        edits.inject(bug, patch.setattr)
        assert cluster.host_of(1) == "node-2"
    assert cluster.host_of(1) == "node-1"


@pytest.mark.parametrize(
    ("function", "text"),
    [("", r"occurs \d+ times in sim/"), ("callee_of", "occurs 0 times in callee_of"), ("gone", "no function gone")],
)
def test_edit_that_does_not_apply_says_why(function, text):
    with pytest.raises(edits.DoesNotApply, match=text):
        edits.edited(Bug("a", [Edit("sim/stepped/cluster.py", "node_id", "1", function)]))


@pytest.mark.parametrize(
    ("content", "text"),
    [
        ("[[bug]]\nname = 'a'\n", "bug 1 has no text 'file'"),
        (f"[[bug]]\n{EDIT}" * 2, "2 bugs have the name a"),
        (f"[[bug]]\n{EDIT}mesage = 'm'", "bug 1 has the unknown key 'mesage'"),
        (f"run = {{ broker = 1 }}\n[[bug]]\n{EDIT}", "bug 1 has the unknown key 'broker'"),
        (f"least = 1\n[[bug]]\n{EDIT}", "the set has the unknown key 'least'"),
        ("", "no table"),
    ],
)
def test_wrong_set_is_refused(tmp_path, content, text):
    (tmp_path / "set.toml").write_text(content, encoding="utf-8")
    with pytest.raises(ValueError, match=text):
        read_set(tmp_path / "set.toml")


def test_tests_that_bugs_name_exist():
    names = {name for bug in bugs_of("parts").values() for name in bug.run.test.split()}
    assert [name for name in names if not (ROOT / "tests" / name.partition("::")[0]).is_file()] == []
