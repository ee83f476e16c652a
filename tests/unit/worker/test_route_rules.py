"""The rules of `tautolog route`, and the mistakes in its file."""

import itertools
import re

import pytest

from tautolog.worker import Message, UsageError
from tautolog.worker.routes.file import read
from tautolog.worker.routes.rules import Router, fits, words


@pytest.fixture
def load(tmp_path):
    def load(*routes, head='group = "g"\n', encoding="utf-8"):
        path = tmp_path / "routes.toml"
        path.write_text(head + "".join(f"[[route]]\n{route}\n".replace("; ", "\n") for route in routes), encoding)
        return read(path)

    return load


def targets(routes, key=None, *headers):
    found = Router(routes.routes).targets(Message("in", key=key, headers=headers))
    return None if found is None else sorted(found)


@pytest.mark.parametrize(
    ("pattern", "fitting", "others"),
    [
        ("*.orange.*", ["quick.orange.rabbit", ".orange."], ["orange", "quick.orange.new.rabbit"]),
        ("lazy.#", ["lazy", "lazy.", "lazy.orange.new.rabbit"], ["lazyy", "very.lazy", ""]),
        ("#", ["", "a", "a.b", "."], []),
        ("*", ["a", "*"], ["", "a.b", "."]),
        ("", [""], ["a"]),
        ("#.b.#.b", ["b.b", "a.b.b.a.b"], ["b", "b.b.a"]),
        ("a.b", ["a.b"], ["a.*", "a.#", "#", "A.b"]),
    ],
)
def test_pattern(pattern, fitting, others):
    assert [key for key in fitting + others if fits(words(pattern.encode()), words(key.encode()))] == fitting


def test_each_short_pattern_agrees_with_a_regular_expression():
    for pattern in (one for n in range(5) for one in itertools.product("ab*#", repeat=n)):
        expression = re.compile("".join(pattern).replace("*", ".").replace("#", ".*"))
        for key in (one for n in range(6) for one in itertools.product("ab", repeat=n)):
            found = fits([word.encode() for word in pattern], [word.encode() for word in key])
            assert found == bool(expression.fullmatch("".join(key))), (pattern, key)


def test_many_wildcards_do_not_try_each_division_of_a_long_key():
    assert not fits(words(b"#.a." * 30 + b"b"), [b"a"] * 5000)


def test_each_matching_route_applies_and_a_target_gets_one_copy(load):
    routes = load(
        'from = "in"; key = "order.eu"; to = ["a", "b", "a"]',
        'from = "in"; key_pattern = "order.*"; to = ["b", "c"]',
        'from = "in"; otherwise = true; to = "rest"',
    )
    assert targets(routes, b"order.eu") == ["a", "b", "c"]
    assert targets(routes, b"order.us") == ["b", "c"]
    assert targets(routes, b"\xff") == targets(routes) == ["rest"]


def test_everything_leaves_nothing_for_otherwise(load):
    routes = load('from = "in"; everything = true; to = "all"', 'from = "in"; otherwise = true; to = "rest"')
    assert targets(routes) == ["all"]


@pytest.mark.parametrize(("match", "taken"), [("all", [3]), ("any", [1, 2, 3])])
def test_all_or_any_of_several_headers(load, match, taken):
    routes = load(f'from = "in"; headers = {{ a = "1" }}; header_patterns.b.c = "x.#"; match = "{match}"; to = "t"')
    records = [(("a", b"2"), ("b.c", None)), (("a", b"1"),), (("b.c", b"x.y"),), (("b.c", b"x"), ("a", b"1"))]
    assert [index for index, headers in enumerate(records) if targets(routes, None, *headers)] == taken


def test_missing_key_is_empty_but_a_missing_header_matches_nothing(load):
    routes = load(
        'from = "in"; key = ""; to = "no-key"',
        'from = "in"; headers = { a = "" }; to = "empty"',
        'from = "in"; header_patterns = { a = "#" }; to = "has-a"',
    )
    assert targets(routes) == targets(routes, b"", ("a", None)) == ["no-key"]
    assert targets(routes, b"k", ("a", b"")) == ["empty", "has-a"]
    assert targets(routes, b"k", ("a", b""), ("a", b"last")) == ["has-a"]
    assert targets(routes, b"k") is None


def test_decision_is_remembered_only_for_the_same_values(load):
    router = Router(load('from = "in"; key_pattern = "#.x"; headers = { a = "1" }; to = "t"').routes)
    records = [(b"x", b"1"), (b"x", b"2"), (b"y", b"1"), (b"y." * 500 + b"x", b"1"), (b"x", b"1")]
    found = [router.targets(Message("in", key=key, headers=(("a", value),))) for key, value in records]
    assert found == [("t",), None, None, ("t",), ("t",)]


def test_no_target_differs_from_no_route(load):
    routes = load('from = "in"; key = "noise"; to = []', 'from = "in"; otherwise = true; to = "rest"')
    assert targets(routes, b"noise") == []


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_file_as_windows_saves_it(load, encoding):
    routes = load('from = "in"\r; key = "größe"\r; to = "t"\r', encoding=encoding)
    assert targets(routes, "größe".encode()) == ["t"]


@pytest.mark.parametrize(
    ("route", "said"),
    [
        ('to = "t"; key = "k"', "it needs one source"),
        ('from = ["a"]; to = "t"; key = "k"', "it needs one source"),
        ('from = "a"; key = "k"', "it needs its targets"),
        ('from = "a"; to = "t-{key}"; key = "k"', "'t-{key}' is not a valid topic name"),
        ('from = "a"; to = [1]; key = "k"', "1 is not a valid topic name"),
        ('from = "a"; to = "x.due.g"; key = "k"', "x.due.g has the delayed records of x"),
        ('from = "x.wait.g"; to = "t"; key = "k"', "x.wait.g has the delayed records of x"),
        ('from = "a"; to = "__consumer_offsets"; key = "k"', "only brokers may write"),
        ('from = "a"; to = "t"', "it has no rule"),
        ('from = "a"; to = "t"; header = { a = "1" }', "'header' is unknown: did you mean headers?"),
        ('from = "a"; to = "t"; headers = {}', 'write headers = { NAME = "VALUE" }'),
        ('from = "a"; to = "t"; headers = "a=1"', 'write headers = { NAME = "VALUE" }'),
        ('from = "a"; to = "t"; headers = { a = 1 }', "put its value in quotes"),
        ('from = "a"; to = "t"; headers = { x-match = "any" }', "x-match is not a header"),
        ('from = "a"; to = "t"; key = ["k", "l"]', "write a route for each"),
        ('from = "a"; to = "t"; key_pattern = "order*"', "stand for whole words"),
        ('from = "a"; to = "t"; key = "k"; match = ["any"]', 'match must be "all" or "any"'),
        ('from = "a"; to = "t"; key = "k"; otherwise = true', "takes no other rule"),
        ('from = "a"; to = "t"; everything = true; otherwise = true', "takes no other rule"),
        ('from = "a"; to = "t"; everything = "false"', "write everything = true"),
        ('from = "a"; to = "t"; everything = true; match = "any"', "match has no effect"),
        ('from = "a"; to = "t"; everything = true; group = "h"', "before the first"),
    ],
)
def test_mistake_in_a_route(load, route, said):
    with pytest.raises(UsageError, match=f"routes.toml: route 2: .*{re.escape(said)}"):
        load('from = "x"; to = "y"; everything = true', route)


@pytest.mark.parametrize(
    ("head", "said"),
    [
        ("", "it has no routes"),
        ('group = "g"\n[route]\nfrom = "a"', "with two brackets"),
        ('group = "g"\n[[routes]]', "did you mean route?"),
        ('[[route]]\nfrom = "a"', 'begin the file with group = "NAME"'),
        ("group = g", "not valid TOML"),
    ],
)
def test_mistake_in_the_file(load, head, said):
    with pytest.raises(UsageError, match=re.escape(said)):
        load(head=head)


@pytest.mark.parametrize(("last", "circle"), [("a", "a -> b -> c -> a"), ("c", "c -> c")])
def test_circle_is_refused(load, last, circle):
    with pytest.raises(UsageError, match=f"copied for ever: {circle}"):
        load(*(f'from = "{one}"; to = "{other}"; key = "k"' for one, other in ("ab", "bc", ("c", last))))


def test_dead_letters_of_a_source_are_no_source(load):
    with pytest.raises(UsageError, match=re.escape("a.dead has the dead letters of a")):
        load('from = "a"; to = "b"; key = "k"', 'from = "a.dead"; to = "c"; everything = true')
