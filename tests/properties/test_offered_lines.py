"""Whichever examples of `tautolog test --init` the user accepts, the file is valid TOML, and its options go together."""

import json
import re
from unittest.mock import Mock

import pytest
from click.core import ParameterSource
from hypothesis import given, settings
from hypothesis import strategies as st

from tautolog.cli.testing.application import command, option_file
from tautolog.cli.testing.application.editing import edited
from tautolog.testing.application import checks
from tautolog.testing.application.equality.lines import View, lines_of
from tautolog.testing.application.load import Load
from tautolog.testing.application.program import Program
from tautolog.testing.application.setup.proposals import proposals
from tautolog.testing.application.setup.sampling import FILE, TOPIC, Output, Sample, Sampled
from tautolog.testing.application.setup.service import Service
from tautolog.testing.application.setup.survey import Survey

SAMPLE = Sample(topics=["orders"], value='{"id": {n}}')
SENT = [Load(None, "orders", 1, SAMPLE.value, None, {}).record(number)._replace(offset=number) for number in (1, 2, 3)]
PLACES = {"invoices": (TOPIC, [1, 2, 3]), "failed": (TOPIC, [1, 3]), "done": (FILE, [1, 2, 3]), "log": (FILE, [7, 8])}
OWN_LINES = [
    "",
    'allow = "loss"',
    "compare = true",
    'dependency = { db = "localhost:1" }',
    'dependency = "db=localhost:1"',
    '[dependency]\ndb = "localhost:1"',
]


class Accepted(Exception):  # noqa: N818  # it is the good end
    """The test has validated its arguments, and would now begin."""


def results(name, time):
    return [json.dumps({"id": number, "at": time + number}).encode() for number in PLACES[name][1]]


def arguments_of(options):
    def begin(setting):
        raise Accepted(setting.arguments)

    program = Program(Mock(bootstrap=""), Mock(), Mock(), None, "true", {}, None, 1, options["dependencies"])
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(checks, "by_ids", begin)
        patch.setattr(checks, "by_equality", begin)
        with pytest.raises(Accepted) as accepted:
            command._run(program, Mock(), 1, options, list)
    return accepted.value.args[0]


def test_written_topic_is_offered_beside_a_named_result(tmp_path):
    path, own = tmp_path / "offered.toml", {"results": "log"}
    runs = [
        Sampled(
            SENT,
            [
                Output(FILE, "log", results("log", time), is_chosen=True),
                Output(TOPIC, "a.b", results("invoices", time)),
            ],
            [],
        )
        for time in (10, 20)
    ]
    text = edited('results = "log"', proposals(Survey(Service(commands={}), SAMPLE, runs=runs), own))
    path.write_text(text.replace("# result.", "result."))
    arguments = arguments_of(command.test.make_context("test", ["--config", str(path)]).params)
    assert (list(arguments.results_topics), list(arguments.ignore)) == (["a.b"], ["log:at", "a.b:at"])


@pytest.mark.slow
@settings(max_examples=60)
@given(st.lists(st.sampled_from(list(PLACES)), unique=True), st.sampled_from(OWN_LINES), st.data())
def test_any_subset_of_the_examples_gives_a_test(tmp_path_factory, names, own, data):
    path = tmp_path_factory.getbasetemp() / "offered.toml"

    def read(text):
        path.write_text(text)
        return command.test.make_context("test", ["--config", str(path)])

    runs = [
        Sampled(SENT, [Output(PLACES[name][0], name, results(name, time)) for name in names], [])
        for time in (10, 20)
        if names
    ]
    sample = SAMPLE if names else Sample(topics=["orders"])
    seen = {"reads": ["orders"], "ports": [80], "servers": ["127.0.0.1:2", "192.0.2.1:2", "/db.sock"], "runs": runs}
    survey = Survey(Service(commands={}), sample, starts_at_end=True, has_committed=True, **seen)
    text = edited(own, proposals(survey, option_file.as_keys(read(own), ParameterSource.DEFAULT_MAP)))
    example = r"(?m)^# (?!db =|dependency =)(?=[\w.-]+ = )"  # the user's replaced lines are not examples
    options = read(re.sub(example, lambda _: data.draw(st.sampled_from(["", "# "])), text)).params
    assert ("db" in options["dependencies"]) == ("db" in own)
    chosen = [*options["results_topics"], *map(str, options["files"])]
    if chosen or options["lines"]:
        arguments = arguments_of(options)
        if len(names) > 1 and arguments.compares:
            view = View.parse(chosen, arguments.ignore, arguments.last_value, as_set=False)
            for name in chosen:
                first, second = (view.of(lines_of(name, results(name, time))) for time in (10, 20))
                assert [line.fields for line in first] == [line.fields for line in second]
        elif len(names) > 1:
            assert (arguments.how, [PLACES[name][1] for name in chosen]) == ("id", [[1, 2, 3]])
