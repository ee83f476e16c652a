"""The patches and the objects of a test reach each start of a host. What then survives a kill is named in a warning."""

from __future__ import annotations

import textwrap
from importlib import import_module

import pytest

from support.simulated_projects import other_doubts

pytest_plugins = ["pytester"]
pytestmark = pytest.mark.slow

BILLING = """
    import dataclasses, enum, time, types
    price, runs, seen, fees, settings = 1, 10, {0}, {"card": 1}, types.SimpleNamespace(price=1)

    class Declined(Exception):
        def __init__(self, *, code):
            self.code = code

    class State(enum.Enum):
        PAID = 1

    @dataclasses.dataclass
    class Order:
        id: int
        state: State = State.PAID
        notes: list = dataclasses.field(default_factory=list)

    class Bank:
        def ask(self, order):
            return price * fees["card"] * settings.price

    def charge(order):
        return Bank().ask(order)

    def main():
        global runs
        runs += 1
        seen.add(len(seen))
        try:
            return charge(Order(1)), runs, len(seen)
        except Declined as error:
            return error.code, runs, len(seen)

    def count():
        return runs

    def serve():
        while price == 1:
            time.sleep(1)
        while price != 1:
            time.sleep(1)

    if __name__ == "__main__":
        print(main()[0], file=open("result", "w"))
"""
HEAD = """
import sys, time, pytest, billing
from unittest import mock

def twice(world):
    host = world.host("billing").run(billing.main)
    first = host.result()
    host.restart()
    return first, host.result()

def decline(*_):
    raise billing.Declined(code=7)
"""
PATCHES = [
    "billing.price = 7",
    "billing.fees['card'] = 7",
    "key = 'card'; billing.fees[key] = 7",
    "billing.settings.price = 7",
    "patch.setattr('billing.price', 7)",
    "patch.setitem(billing.fees, 'card', 7)",
    "patch.setattr(billing.Bank, 'ask', decline)",
    "patch.setattr(billing, 'seen', {5}); patch.setattr(billing.settings, 'price', 7)",
    "real = billing.charge; patch.setattr(billing, 'charge', lambda order: 7 * real(order))",
    "mock.patch.dict(billing.fees, card=7).start()",
    "mock.patch('billing.charge', side_effect=billing.Declined(code=7)).start()",
    "mock.patch('billing.charge', autospec=True, side_effect=[7, billing.Declined(code=7)]).start()",
    "mock.patch('billing.Bank').start().return_value.ask.return_value = 7",
]


def explore(project, body, **settings):
    project.write(billing=BILLING)
    body = textwrap.indent(textwrap.dedent(body), "    ")
    return project.explore(f"{HEAD}\ndef test(world):\n    patch = pytest.MonkeyPatch()\n{body}", **settings)


@pytest.mark.parametrize("change", PATCHES)
def test_patch_applies_to_each_start_and_keeps_nothing_alive(project, change):
    report = explore(project, f"{change}\nassert twice(world) == ((7, 11, 2), (7, 11, 2))")
    assert (report.failure, other_doubts(report)) == ("", [])


SPY = """
    import functools
    from unittest import mock

    def spy(owner, name):  # as in pytest-mock
        method = getattr(owner, name)

        @functools.wraps(method)
        def wrapper(*arguments):
            found.last = method(*arguments)
            return found.last

        found = mock.patch.object(owner, name, side_effect=wrapper, autospec=True).start()
        return found
"""
WRAPPERS = {
    "spy": "spy = pytest_spy.spy(billing, 'main')",
    "spy of a method": "spy = pytest_spy.spy(billing.bank, 'count')",
    "default": "patch.setattr(billing, 'main', lambda real=billing.main: real())",
    "side effect": "mock.patch('billing.main', autospec=True, side_effect=billing.main).start()",
    "helper": "billing.price = 1; start = lambda main: world.host('b').run(main).result(); start(billing.main)",
}


@pytest.mark.parametrize("how", WRAPPERS)
def test_original_behind_a_patch_is_that_of_the_start(project, how):
    billing = """
        price, runs = 1, 10

        class Bank:
            def count(self):
                global runs
                runs += 1
                return runs

        bank = Bank()

        def main():
            return bank.count()
    """
    project.write(billing=billing)
    (project.root / "site-packages").mkdir()
    (project.root / "site-packages" / "pytest_spy.py").write_text(textwrap.dedent(SPY))
    with pytest.MonkeyPatch.context() as patch:
        patch.syspath_prepend(project.root / "site-packages")
        report = project.explore(f"""
            import billing, pytest
            from unittest import mock

            def test(world):
                import pytest_spy
                patch, spy = pytest.MonkeyPatch(), None
                {WRAPPERS[how]}
                assert [world.host(name).run(lambda: billing.main()).result() for name in "cd"] == [11, 11]
                assert spy is None or (spy.call_count, spy.last) == (2, 11)
        """)
    assert (report.failure, other_doubts(report)) == ("", [])


@pytest.mark.parametrize("program", ["billing", "billing.py"])
def test_patch_applies_to_a_script(project, program):
    body = f"billing.price = 7\nworld.host('a').run({program!r}).result()\nassert open('result').read() == '7\\n'"
    report = explore(project, body)
    assert (report.failure, other_doubts(report)) == ("", [])


def test_patch_that_a_script_misses_is_named(project):
    project.write(script="price = 1")
    report = explore(project, "import script\nscript.price = 7\nworld.host('a').run('script').result()")
    assert [one.partition(":")[0] for one in other_doubts(report)] == [
        "A host has run without the patch of script.price"
    ]


def test_host_that_runs_follows_a_patch_and_its_end(project):
    body = """
        host = world.host("billing").run(billing.serve)
        time.sleep(2)
        with mock.patch("billing.price", 7):
            time.sleep(2)
            assert host.is_running
        host.result()
    """
    assert not explore(project, body, limit_seconds=10).failure


def test_objects_have_the_classes_of_the_process_that_looks_at_them(project):
    body = """
        orders, given = [], billing.Order(2)
        with mock.patch("billing.charge", side_effect=orders.append) as charge:
            twice(world)
        charge.assert_called_with(billing.Order(1))
        assert orders == [billing.Order(1)] * 2

        def program(order):
            assert order == billing.Order(2)
            order.id = 3
            orders.append(billing.Declined(code=7))
            return {"order": billing.Order(4)}

        assert world.host("other").run(program, given).result() == {"order": billing.Order(4)}
        assert given == billing.Order(3) and isinstance(orders[-1], billing.Declined)
    """
    report = explore(project, body, limit_seconds=5)
    assert (report.failure, other_doubts(report)) == ("", [])


def test_object_that_a_process_assigns_later_gets_the_class_of_the_other(project):
    body = """
        class Bank:
            def __init__(self):
                self.error, self.last, self.orders = None, None, {}

            def charge(self, order):
                self.last = self.orders[order.id] = order
                time.sleep(2)
                raise self.error

        patch.setattr(billing, "charge", (bank := Bank()).charge)
        host = world.host("billing").run(billing.main)
        time.sleep(1)
        assert (bank.last, bank.orders) == (billing.Order(1), {1: billing.Order(1)})
        bank.error = billing.Declined(code=7)
        assert host.result() == (7, 11, 2) and world.now < 3
    """
    report = explore(project, body, limit_seconds=10)
    assert (report.failure, other_doubts(report)) == ("", [])


def test_objects_that_an_earlier_start_has_left_in_a_list_cause_no_warning(project):
    body = """
        import blinker
        found = []
        for name in "ab":
            world.host(name).run(lambda: found.extend([billing.Bank(), blinker.Signal()])).result()
        assert [type(one) for one in found] == [billing.Bank, blinker.Signal] * 2
    """
    report = explore(project, body)
    assert (report.failure, other_doubts(report)) == ("", [])


def test_method_of_the_test_has_the_libraries_of_the_host(project):
    report = project.explore("""
        import blinker

        class Story:
            def program(self):
                return self.connect()

            def connect(self):
                blinker.signal("a").connect(lambda _: None, weak=False)
                return len(blinker.signal("a").receivers)

        def test(world):
            assert [world.host(name).run(Story().program).result() for name in "ab"] == [1, 1]
    """)
    assert (report.failure, other_doubts(report)) == ("", [])


SURVIVING = {
    "the module billing: the hosts share it with the test, because the test uses billing.runs": (
        "billing.price = 7\ntwice(world)\nassert billing.runs == 12"
    ),
    "the module billing: the hosts share it with the test, because the test uses billing.count": (
        "billing.price = 7\ntwice(world)\nassert billing.count() == 12"
    ),
    "the module billing: the hosts share it with the test, because the test uses billing.seen.add": (
        "billing.price = 7\nbilling.seen.add(9)\nassert twice(world)[0] == (7, 11, 3)"
    ),
    "billing.seen, because it is an object of the test": (
        "seen = {0}\npatch.setattr(billing, 'seen', seen)\ntwice(world)\nassert len(seen) == 3"
    ),
    "an object of the class Bank of billing": "assert world.host('a').run(billing.Bank().ask, 1).result() == 1",
    "an object of the class Order of billing": (
        "world.host('a').run(lambda order: order.notes.append(1), billing.Order(1)).result()"
    ),
    "the module blinker: the hosts share it with the test, because the test gives a host an object of the class Signal": (
        "import blinker\nown = blinker.Signal()\nassert world.host('a').run(lambda: own.ANY is blinker.ANY).result()"
    ),
}


@pytest.mark.parametrize("what", SURVIVING, ids=range(len(SURVIVING)))
def test_what_survives_without_being_named_works_and_is_a_doubt(project, what):
    report = explore(project, f"{SURVIVING[what]}\nworld.host('second').run(lambda: None).result()")
    assert not report.failure
    assert [text[: len(what) + 15] for text in other_doubts(report)] == [f"No kill resets {what}"]
    named = project.explore(import_module("test_project").test, shared=["billing", "blinker"])
    assert (named.failure, other_doubts(named)) == ("", [])


def test_sharing_with_a_single_start_is_no_doubt(project):
    report = explore(project, SURVIVING["an object of the class Bank of billing"])
    assert (report.failure, other_doubts(report)) == ("", [])


def test_test_that_captures_the_traces_of_a_library_gets_those_of_the_hosts(project):
    project.write(billing="from opentelemetry import trace\ndef main(): return trace.get_tracer_provider().name")
    report = project.explore("""
        import types
        from opentelemetry import trace

        def test(world):
            trace.set_tracer_provider(types.SimpleNamespace(name="of the test"))
            assert {world.host(name).run("billing:main").result() for name in "ab"} == {"of the test"}
    """)
    assert not report.failure
    assert other_doubts(report)[0].startswith("No kill resets the module opentelemetry")


def test_module_of_the_application_may_be_named_like_a_test(project):
    project.write(ab_test="seen = [0]\ndef main():\n    seen.append(1)\n    return len(seen)")
    report = project.explore("""
        def test(world):
            assert [world.host(name).run("ab_test:main").result() for name in "ab"] == [2, 2]
    """)
    assert (report.failure, other_doubts(report)) == ("", [])


def test_fixtures_and_decorators_patch_and_only_a_test_that_needs_sharing_fails(pytester):
    pytester.makepyfile(billing=textwrap.dedent(BILLING), results="charged = []")
    pytester.makeconftest("""
        import pytest, billing

        @pytest.fixture
        def unused(monkeypatch):
            monkeypatch.setattr("billing.charge", None)
            billing.runs = 99

        @pytest.fixture(autouse=True)
        def reset(monkeypatch):
            billing.seen = {0}
            monkeypatch.setattr(billing, "fees", {"card": 2})

        @pytest.fixture
        def costly():
            billing.price = 3
    """)
    pytester.makepyfile(f"""{HEAD}
import results
from tautolog.testing import simulated

def test_plain():
    assert billing.count() == 10

@mock.patch.object(billing.settings, "price", 5)
@simulated(seeds=1, faults=(), separate=["billing"])
def test_patched(world, costly):
    assert twice(world) == ((30, 11, 2), (30, 11, 2))
    world.host("other").run(lambda: results.charged.append(1)).result()
    assert results.charged == [1]
""")
    result = pytester.runpytest_subprocess("-p", "no:cacheprovider", "-p", "no:rerunfailures")  # it has a thread
    result.assert_outcomes(passed=1, failed=1)
    assert "could have missed a bug.\n\nNo kill resets the module results" in result.stdout.str()
