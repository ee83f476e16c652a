"""The generator of mutants, their switches, and the search that forks for them."""

import ast
import importlib
import shutil
import sys
from itertools import product

import pytest
from benchmarks.bugs import edits, forking, quick_tests, score, switches
from benchmarks.bugs.forking import Fate, ForkingSearch, Result
from benchmarks.bugs.mutants import Kind, mutants_of
from benchmarks.bugs.switching import Switches

SOURCE = """
class Counter:
    def add(self, first, second):
        self.seen = []
        assert first < 9
        if first < 0:
            return None
        if first > 1 and second >= 1 or first == second:
            self.seen.append("é")
        self.runtime_report(first > 2)
        return self.seen, min(first, second)

    def runtime_report(self, _):
        pass
"""


def mutants(source=SOURCE):
    return list(mutants_of("sample.py", ast.parse(source)))


def behaviour(counter):
    def result(*arguments):
        try:
            return counter().add(*arguments)
        except AttributeError as error:
            return type(error)

    return [result(*arguments) for arguments in product(range(-1, 4), repeat=2)]


def test_assertions_and_log_lines_get_no_mutants():
    assert {mutant.kind for mutant in mutants()} == set(Kind)
    assert {mutant.old.lineno for mutant in mutants()} == {4, 6, 8, 9, 11}


def test_coroutines_get_the_same_mutants_as_functions():
    assert [mutant.name for mutant in mutants(SOURCE.replace("def ", "async def "))] == [
        mutant.name for mutant in mutants()
    ]


def test_sample_keeps_the_mutants_of_unchanged_statements():
    before = [mutant.name for mutant in mutants()]
    after = [mutant.name for mutant in mutants("\n\n" + SOURCE.replace("self.seen = []", "self.seen = list()"))]
    assert len({*before} - {*after}) == 1
    assert len({*score.draw(before, 1, 8)} - {*score.draw(after, 1, 8)}) <= 1
    assert score.draw(before, 1, 8) != score.draw(before, 2, 8)


def test_each_switch_does_what_the_edit_of_its_mutant_does(monkeypatch, tmp_path):
    path, tree, chosen = tmp_path / "sample.py", ast.parse(SOURCE), []
    path.write_text(SOURCE, encoding="utf-8")
    switched = [mutant for mutant in mutants_of(path.name, tree) if mutant.kind in switches.KINDS]
    sources = {mutant.name: edits.edited(mutant.as_bug(SOURCE), tmp_path)[path.name] for mutant in switched}
    monkeypatch.setattr(sys, "meta_path", list(sys.meta_path))
    monkeypatch.setattr("tautolog.__path__", [*sys.modules["tautolog"].__path__, str(tmp_path)])
    switches.install({path: tree}, switched, Switches(lambda name, differs: differs and name in chosen))
    module = importlib.import_module("tautolog.sample")
    del sys.modules["tautolog.sample"], sys.modules["tautolog"].sample
    right = behaviour(module.Counter)
    for name, source in {None: SOURCE, **sources}.items():
        chosen[:], edited = [name], {}
        exec(source, edited)
        assert behaviour(module.Counter) == behaviour(edited["Counter"])
        assert (behaviour(module.Counter) == right) == (name is None)


FATES = {
    "absent": Fate.NOT_REACHED,
    "same": Fate.NEVER_DIFFERS,
    "endless": Fate.OUT_OF_TIME,
    "harmless": Fate.UNNOTICED,
    "crashing": Fate.TEST_CRASHED,
    "harmful": Fate.NOTICED,
}


def search_fates(monkeypatch, *, is_control=False, right_code=Fate.UNNOTICED):
    monkeypatch.setattr(forking, "CHILD_SECONDS", 0.2)
    search = ForkingSearch(FATES, is_control=is_control)

    def example():
        search.decide("same", False)
        search.decide("harmless", True)
        while search.decide("endless", True):
            pass
        if search.decide("crashing", True):
            raise KeyError("of a check")
        return Result(Fate.NOTICED if search.decide("harmful", True) else right_code)

    assert search.run_example(example).fate is right_code
    return {name: result.fate for name, result in search.results.items()}


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_each_mutant_gets_its_fate_unless_the_right_code_fails_too(monkeypatch):
    assert search_fates(monkeypatch) == FATES
    assert set(search_fates(monkeypatch, is_control=True).values()) == {*[*Fate][:2], Fate.UNNOTICED}
    assert set(search_fates(monkeypatch, right_code=Fate.NOTICED).values()) == {Fate.NOT_REACHED}


SHOP = """
from __future__ import annotations

def price(count, notes):
    notes.append("harmless")
    if count < 0:
        return 0
    if count == 100:
        return 1
    return 2 * count

def drain(queue):
    while queue:
        queue.pop()

def greet():
    print("hello")

def seal(parts):
    parts.sort()

def mend(parts):
    parts.clear()
"""
TESTS_OF_SHOP = """
import subprocess, sys
import shop

def test_price():
    assert [shop.price(count, []) for count in (-1, 3)] == [0, 6]

def test_that_always_fails():
    shop.mend([])
    assert False

def test_drain():
    shop.drain([1])

def test_in_another_process():
    assert subprocess.check_output([sys.executable, "-c", "import shop; shop.greet()"]) == b"hello\\n"

def test_digest():
    shop.seal(parts := [2, 1])
    assert parts == [1, 2]
"""
FATES_IN_SHOP = {
    "notes.append('harmless')  ->  pass": Fate.UNNOTICED,
    "count < 0  ->  False": Fate.NOTICED,
    "count < 0  ->  count <= 0": Fate.NEVER_DIFFERS,
    "count == 100  ->  False": Fate.NEVER_DIFFERS,
    "queue.pop()  ->  pass": Fate.NOTICED,
    "print('hello')  ->  pass": Fate.NOTICED,
    "parts.sort()  ->  pass": Fate.UNNOTICED,
    "parts.clear()  ->  pass": Fate.NOT_REACHED,
}


@pytest.mark.slow
@pytest.mark.parametrize("is_control", [False, True])
def test_each_mutant_gets_its_fate_from_the_quick_tests(monkeypatch, is_control):
    def copy_project(copy):
        shutil.copytree(quick_tests.ROOT / "benchmarks" / "bugs", copy / "benchmarks" / "bugs")
        (copy / "benchmarks" / "__init__.py").touch()
        (copy / "shop.py").write_text(SHOP, encoding="utf-8")
        (copy / "test_shop.py").write_text(TESTS_OF_SHOP, encoding="utf-8")

    monkeypatch.setattr(quick_tests, "_copy_repository", copy_project)
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    trees = {quick_tests.ROOT / "shop.py": ast.parse(SHOP)}
    everything = score.population(trees, quick_tests.ROOT)
    changes = {name: str(mutant).partition(": ")[2] for name, mutant in everything.items()}
    files = dict.fromkeys(everything, "shop.py")
    order = quick_tests.Order(files, 600, 2, is_control, selection=["test_shop.py"], hang_seconds=5)
    results, tests, left_out = quick_tests.measure(trees, list(everything.values()), order)
    assert (tests, left_out) == (5, ["test_shop.py::test_that_always_fails"])
    expected = FATES_IN_SHOP
    if is_control:
        expected = {change: Fate.UNNOTICED if fate is Fate.NOTICED else fate for change, fate in expected.items()}
    assert {changes[name]: result.fate for name, result in results.items()} == expected
