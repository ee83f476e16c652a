"""The check without ids: its lines, its differences, its input, and its verdicts on imitated programs."""

from __future__ import annotations

import gzip
import json
from collections import Counter
from contextlib import nullcontext
from itertools import count
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from tautolog.client import backup_file
from tautolog.local.programs.faults import Fault
from tautolog.local.programs.state import CommandState, ProgramState, Skip
from tautolog.testing.application import real
from tautolog.testing.application.check import Different, Unfinished
from tautolog.testing.application.equality import inputs
from tautolog.testing.application.equality.difference import between, variation
from tautolog.testing.application.equality.experiment import Experiment
from tautolog.testing.application.equality.lines import Field, View, lines_of
from tautolog.testing.application.equality.rules import EqualityCheck, Runner
from tautolog.testing.application.equality.task import Baseline, Outcome
from tautolog.testing.application.load import Load
from tautolog.testing.application.real import Deadline
from tautolog.testing.application.repeats import Repeats
from tautolog.testing.application.schedule import runs_of
from tautolog.testing.application.shell import Shell
from tautolog.testing.fixtures.record import as_record

MOMENTS = ["after_fetch", "before_commit", "after_commit"]
RUNS = count(1)


def state(**command):
    return ProgramState(commands={"sales": CommandState(**{"seen": MOMENTS} | command)})


def record(key, value, topic="out"):
    return as_record(topic, 0, 0, 0, 5, 0, key and key.encode(), value and value.encode(), [])


def view(ignore=(), last_value=(), *, as_set=False):
    return View.parse(["out"], ignore, last_value, as_set=as_set)


def seen(results, *arguments, **options):
    return view(*arguments, **options).of(lines_of("out", results))


@pytest.mark.parametrize(
    ("ones", "others", "ignore"),
    [
        (['{"a": 1, "b": 2}'], [{"b": 2, "a": 1}], []),
        ([(7, "x"), (8, "y")], "8 | y\n\n7 | x\n", []),
        ({"alice": 3}, [("alice", 3)], []),
        (['{"id": 1, "meta": {"at": 1}}'], ['{"id": 1, "meta": {"at": 2}}'], ["meta.at"]),
        (['{"id": 1, "meta": {"at": 1}}'], ['{"id": 1, "meta": {"at": 2}}'], ["out:meta"]),
        (['{"items": [{"at": 1}, {"at": 2}]}'], ['{"items": [{"at": 3}, {"at": 4}]}'], ["items.at"]),
        (["7,12:00:01"], ["7,12:00:02"], ["2"]),
        ([record("a", "x")], [record("b", "x")], ["@key"]),
    ],
)
def test_equal_results(ones, others, ignore):
    assert seen(ones, ignore) == seen(others, ignore)
    assert (seen(ones) == seen(others)) == (not ignore)


def test_ignored_field_does_not_hide_one_whose_name_begins_alike():
    assert seen([{"at": 1, "attempt": 1}], ["at"]) != seen([{"at": 1, "attempt": 2}], ["at"])


def test_last_value_counts_and_a_tombstone_deletes():
    history = [record("a", "1"), record("b", "1"), record("a", "2"), record("b", None)]
    assert seen(history, (), ["out"]) == seen([record("a", "2")])
    assert seen("a 1\na 2\n", (), ["out:1"]) == seen("a 2")
    assert seen("a\na\n", as_set=True) == seen("a") != seen("a\na\n")
    with pytest.raises(ValueError, match="no place 'other'"):
        view((), ["other"])


def test_results_may_lie_between_the_references():
    few, many = seen("a\nb"), seen("a\nb\nc\nd")
    assert not between(seen("a\nb\nd"), [few, many])
    assert between(seen("b\nc\nc\ne"), [few, many], is_complete=False)[:3] == (seen("a"), seen("c"), seen("e"))
    assert not between(seen("b\ne"), [few, many], is_complete=False).is_certain
    assert between(seen("a\nb\ne"), [few, many]).extra == seen("e")


@pytest.mark.parametrize(
    ("ones", "others", "expected"),
    [
        ([{"id": 1, "at": 5, "uuid": "x"}], [{"id": 1, "at": 6, "uuid": "y"}], (["at", "uuid"], [], [])),
        ("1 1\n2 2\n3 3", "3 1\n1 2\n2 3", (["2"], [], [])),  # a serial column has the same values
        ([record("a", "1"), record("a", "2")], [record("a", "2")], ([], ["out"], [])),
        ("a\nb", "a", ([], [], ["out"])),
        ("a\nb", "a\nc", ([], [], ["out"])),  # each run has lost another result
    ],
)
def test_what_varies_is_named(ones, others, expected):
    fields, *rest = variation(view(), lines_of("out", ones), lines_of("out", others))
    assert (fields, *rest) == ([Field("out", name) for name in expected[0]], *expected[1:])


def test_first_seed_strikes_each_request_and_no_kill_follows_a_reset():
    arguments = ["kill", "reset"], [*MOMENTS, "before_response"], state(requests={"db": 9})
    runs = runs_of(0, *arguments, is_first=True)
    assert all([fault.kind for fault in run] == sorted(fault.kind for fault in run) for run in runs)
    wanted = {Fault(kind, "before_response", "db", number) for kind in ("kill", "reset") for number in range(1, 10)}
    assert wanted < {fault for run in runs for fault in run}
    assert sum(map(len, runs_of(1, *arguments, is_first=False))) < sum(map(len, runs))


def test_first_seed_also_kills_a_service_that_may_keep_a_failed_record_in_memory():
    arguments = ["kill", "reset"], [*MOMENTS, "from_request"], state(requests={"db": 2, "unused": 0})
    run = [Fault("reset", "from_request", "db"), Fault("kill", "after_commit")]
    *others, last = runs_of(0, *arguments, is_first=True)
    assert last == run
    assert run[:1] in [faults[:1] for faults in others]  # the same error without a kill, which could repair a loss
    assert run not in runs_of(1, *arguments, is_first=False)


def test_errors_strike_each_topic_and_come_before_the_kills():
    writer = state(seen=["before_produce"], usual_topics=["invoices", "rare"])
    errors, kills = runs_of(0, ["kill", "reject_produce"], ["before_produce"], writer, is_first=True)
    assert [one.topic for one in errors] == ["invoices", "rare"] * 2
    assert [one.is_alone for one in errors] == [True, True, False, False]
    assert [one.topic for one in kills if one.number == 1] == ["invoices", "rare"]


# verdicts


class Imitated:
    """`results` gets the numbers that were processed. `effect` says how often a number is processed if a fault strikes it."""

    def __init__(self, results, effect=lambda _: 1, *, uncertain=None, requests=False):
        self.tasks, self.said = [], []
        self.deadline = Deadline(say=lambda text: self.said.append((len(self.tasks), text)))
        self._results, self._effect, self._uncertain = results, effect, uncertain
        load = Load(None, "orders", 1, "{n}", None, {})
        self.source = inputs.requests() if requests else inputs.generated({"orders": load})

    def run(self, task):
        self.tasks.append(task)
        outcome, numbers = Outcome(struck=list(task.faults)), [item.number for item in task.items]
        outcome.sent = {item.number: item for item in task.items}
        outcome.fed = dict(zip(numbers, task.faults, strict=False))
        done = [one for one in numbers for _ in range(self._effect(outcome.fed[one]) if one in outcome.fed else 1)]
        if self._uncertain:
            setattr(outcome, self._uncertain, set(outcome.fed))
        outcome.lines = lines_of("out", self._results(done[::-1] if task.delays is not None else done, outcome))
        return outcome

    def check(self, *arguments, kind="kill", batch=0, allow=(), places=("out",)):
        runner = Runner(Baseline(state(), batch=batch), self.run, self.run)
        experiment = Experiment(EqualityCheck(runner, self.source, view(*arguments), 30, allow), None, self.deadline)
        experiment.begin(places)
        experiment.run(0, [kind], MOMENTS)
        return experiment


def fan_out(numbers, _outcome):
    return [(number, line) for number in numbers for line in "ab" if number % 2]


def total(numbers, _outcome):
    return [sum(2**number for number in numbers)]


def test_kill_after_an_error_stays_in_its_run_although_a_timer_commits():
    program = Imitated(total)
    runner = Runner(Baseline(state(requests={"db": 1}), has_timer=True, work_s=0.2), program.run, program.run)
    experiment = Experiment(EqualityCheck(runner, program.source, View(), 30, ()), None, program.deadline)
    experiment.begin(["out"])
    experiment.run(0, ["kill", "reset"], ["after_commit", "from_request"])
    kinds = [[fault.kind for fault in task.faults] for task in program.tasks if task.faults]
    assert kinds == [["kill"] * 3, ["reset"], ["reset", "kill"]]


def test_error_that_has_caused_a_dead_letter_is_repeated_in_a_run_of_its_own():
    program, repeats = Imitated(total), Repeats(is_chosen=True)

    def run(task):
        repeats.note(ProgramState(topics_after_error=["dead"]), next(iter(task.faults), None))
        return program.run(task)

    check = EqualityCheck(Runner(Baseline(state(requests={"db": 2})), run, run), program.source, View(), 30, ())
    experiment = Experiment(check, None, program.deadline, repeats=repeats)
    experiment.begin(["out"])
    experiment.run(0, ["reset"], ["before_request"])
    assert list(map(str, program.tasks[-1].faults)) == ["reset@before_request:db#1 rejecting dead"]


def at(moment, times):
    return lambda fault: times if fault.moment == moment else 1


@pytest.mark.parametrize("results", [fan_out, total])
def test_correct_program_holds_with_four_runs(results):
    program = Imitated(results)
    assert program.check().coverage.struck.total() == 5
    assert len(program.tasks) == 4


@pytest.mark.parametrize(("moment", "times"), [("after_commit", 0), ("before_commit", 2)])
def test_difference_is_shrunk_to_one_fault_and_few_records(moment, times):
    program = Imitated(total, at(moment, times))
    with pytest.raises(Different, match=rf"(?s)differ when .*\(kill at {moment}\).*the same 2 records"):
        program.check()
    assert next(task for task in program.tasks if task.faults).patience_s == 30


def test_fault_that_a_run_has_not_reached_is_not_dropped():
    """The first fault was only a try for a further request, and it has used up the input."""
    program = Imitated(total)
    run = program.run

    def without_the_first_fault(task):
        outcome = run(task)
        if len(task.faults) == 5:
            outcome.struck, outcome.left = [], list(task.faults[1:])
        return outcome

    program.run = without_the_first_fault
    assert program.check().coverage.struck.total() == 4


def test_verdict_is_printed_before_the_search_for_a_smaller_input():
    program = Imitated(total, at("after_commit", 0))
    with pytest.raises(Different):
        program.check()
    [(runs, text)] = program.said
    assert text.startswith("violated: the results differ")
    assert [task.name for task in program.tasks].index("a smaller run") == runs


def test_search_for_a_smaller_input_ends_in_the_middle_of_a_run(monkeypatch):
    slept = []
    monkeypatch.setattr(real, "time", SimpleNamespace(monotonic=lambda: sum(slept), sleep=slept.append))

    def results(numbers, outcome):
        if program.said:
            for _ in range(600):
                real.Monitor(lambda *_: None, None, deadline=program.deadline).pause(1)
        return total(numbers, outcome)

    program = Imitated(results, at("after_commit", 0))
    with pytest.raises(Different, match="the same 37 records"):
        program.check()
    assert sum(slept) == 26


def test_duplicates_can_be_allowed_but_hide_no_loss():
    Imitated(lambda numbers, _: numbers, lambda _: 2).check(allow=["duplicates"])
    with pytest.raises(Different, match="missing in out: 1"):
        Imitated(lambda numbers, _: numbers, lambda _: 0).check(allow=["duplicates"])


def kinds(numbers, _outcome):
    return ["sold" for _ in numbers]


def test_equal_results_are_needed_as_often_as_without_faults():
    blind_spot = "a duplicate of one could hide the loss of another"
    with pytest.raises(Unfinished, match=f"{blind_spot}.*--allow blind-spots"):
        Imitated(kinds, lambda _: 2).check(allow=["duplicates"])
    [accepted] = Imitated(kinds, lambda _: 2).check(allow=["duplicates", "blind-spots"]).coverage.not_tried
    assert blind_spot in accepted
    with pytest.raises(Different, match=r"(?s)missing in out: sold.*The test has waited"):
        Imitated(kinds, at("after_commit", 0)).check(allow=["duplicates"])


def test_overcount_of_a_last_value_is_not_blamed_on_the_time():
    program = Imitated(lambda numbers, _: [("sold", len(numbers))], at("before_commit", 2))
    with pytest.raises(Different, match="the last ones differ") as caught:
        program.check((), ["out:1"])
    assert "no work left" not in str(caught.value)


def test_key_without_any_last_value_may_only_be_late():
    program = Imitated(lambda numbers, _: [(number, "sold") for number in numbers], at("after_commit", 0))
    with pytest.raises(Different, match="The test has waited"):
        program.check((), ["out:1"])


def test_duplicate_of_one_fault_does_not_fill_the_gap_of_another():
    with pytest.raises(Different, match="kill at after_commit"):
        Imitated(kinds, lambda fault: 2 * (fault.moment != "after_commit")).check(allow=["duplicates"])


def test_result_whose_number_varies_by_itself_is_needed_once():
    ticks = count(20, -1)
    Imitated(lambda numbers, _: numbers + ["alive"] * next(ticks)).check(allow=["duplicates", "blind-spots"])


@pytest.mark.parametrize(
    ("results", "last_value", "words"),
    [
        (lambda *_: ["ok"], [], "do not depend on each record"),
        (lambda numbers, _: [(number % 3, number) for number in sorted(numbers)], ["out:1"], "With --last-value out"),
        (lambda *_: ["sold"] * next(RUNS), [], "With --allow duplicates"),
    ],
)
def test_comparison_that_passes_half_of_the_input_has_no_verdict(results, last_value, words):
    with pytest.raises(Unfinished, match=f"the test cannot fail.*{words}"):
        Imitated(results).check((), last_value, allow=["duplicates"])
    Imitated(results).check((), last_value, allow=["duplicates", "loss"])


def test_comparison_that_cannot_see_a_loss_still_finds_other_faults():
    with pytest.raises(Different, match="too many in out: wrong"):
        Imitated(lambda _, outcome: ["ok", *["wrong"] * bool(outcome.struck)]).check()


@pytest.mark.parametrize(("allow", "failure"), [([], Different), (["late-start"], Unfinished)])
def test_start_at_the_end_is_not_blamed_if_the_test_accepts_it(allow, failure):
    def results(numbers, outcome):
        outcome.skips = [Skip("sales #2", "orders", 0, 0, 3)]
        return numbers

    with pytest.raises(failure, match=r"auto\.offset\.reset=latest"):
        Imitated(results, lambda _: 0).check(allow=allow)


def test_late_start_does_not_excuse_a_consumer_without_a_group():
    def results(numbers, outcome):
        outcome.skips = [Skip("sales #2", "orders", 0, 0, 3, has_group=False)]
        return numbers

    with pytest.raises(Different, match="has no consumer group"):
        Imitated(results, lambda _: 0).check(allow=["late-start"])


def test_verdict_is_unknown_until_what_varies_is_left_out():
    clock = count()
    program = Imitated(lambda numbers, _: [{"order": number, "at": next(clock)} for number in numbers])
    with pytest.raises(Unfinished, match="the field at of out varies: leave it out with --ignore out:at"):
        program.check()
    assert not any(task.faults for task in program.tasks)
    program.check(["out:at"])
    with pytest.raises(ValueError, match="no result has the field time"):
        program.check(["at", "time"])


def test_program_whose_results_vary_only_rarely_is_not_blamed():
    runs = count()
    with pytest.raises(Unfinished, match="vary without any fault"):
        Imitated(lambda numbers, _: [(number, next(runs) > 2 * len(numbers)) for number in numbers]).check()


@pytest.mark.parametrize(("times", "words"), [(0, "even without faults"), (2, "--allow duplicates")])
def test_race_without_faults_is_not_hidden_by_advice_to_ignore_the_number_of_the_request(times, words):
    victims = count(1001)

    def rows(numbers, _outcome):
        victim = next(victims)
        return [(number, "paid") for number in numbers for _ in range(times if number == victim else 1)]

    with pytest.raises(Unfinished, match=words) as caught:
        Imitated(rows, requests=True).check()
    assert "--ignore" not in str(caught.value)


def test_comparison_has_no_verdict_if_it_learns_later_that_its_only_count_varies():
    runs = count()
    with pytest.raises(Unfinished, match="the test cannot fail"):
        Imitated(lambda numbers, _: ["sold"] * (len(numbers) - (next(runs) > 2))).check(allow=["duplicates"])


def test_gap_in_a_serial_column_is_no_violation():
    def rows(numbers, outcome):
        return [(position + bool(outcome.struck), f"order-{one}") for position, one in enumerate(sorted(numbers))]

    with pytest.raises(Unfinished, match="column 1 of out, which numbers the lines"):
        Imitated(rows).check()


@pytest.mark.parametrize("results", [fan_out, total])
@pytest.mark.parametrize("effect", [lambda _: 0, at("before_commit", 0), lambda _: 1])
def test_record_with_a_dead_letter_may_or_may_not_count(results, effect):
    Imitated(results, effect, uncertain="given_up").check(allow=["blind-spots"])


def changed(program, change):
    """Let `change` edit the outcome of each run."""
    run = program.run

    def run_and_change(task):
        outcome = run(task)
        change(outcome)
        return outcome

    program.run = run_and_change
    return program


def test_unnamed_topic_does_not_excuse_missing_results():
    def with_error_log(effect):
        program = Imitated(fan_out, effect, uncertain="given_up")
        return changed(program, lambda outcome: outcome.unnamed.append("errors"))

    with_error_log(lambda _: 1).check()
    with pytest.raises(Unfinished, match=r"results are missing.*--dead-letters errors.*--dead-letters none"):
        with_error_log(lambda _: 0).check()


def test_place_without_results_leaves_no_verdict():
    with pytest.raises(Unfinished, match="misspelled has no results without faults"):
        Imitated(fan_out).check(places=["out", "misspelled"])


def test_place_that_can_show_no_loss_leaves_no_verdict():
    program = changed(Imitated(fan_out), lambda outcome: outcome.lines.extend(lines_of("status", ["ok"])))
    with pytest.raises(Unfinished, match=r"status passes with half of the input too.*--allow blind-spots"):
        program.check()
    program.check(allow=["blind-spots"])


def test_dead_letter_does_not_excuse_counting_twice():
    with pytest.raises(Different):
        Imitated(total, at("before_commit", 2), uncertain="given_up").check()


def test_place_with_results_only_after_an_error_may_have_dead_letters():
    program = changed(Imitated(fan_out), lambda run: run.lines.extend(lines_of("failed", [1] if run.struck else [])))
    with pytest.raises(Unfinished, match="failed has results only after an error"):
        program.check(kind="fail_commit")


@pytest.mark.parametrize(("kind", "failure"), [("fail_commit", Unfinished), ("kill", Different)])
def test_server_without_a_proxy_may_have_dead_letters_only_after_an_error(kind, failure):
    def results(numbers, outcome):
        outcome.elsewhere = ["127.0.0.1:5432"]
        return numbers

    with pytest.raises(failure, match="missing in out"):
        Imitated(results, lambda _: 0).check(kind=kind)


@pytest.mark.parametrize("loses", [False, True])
def test_records_in_a_batch_that_is_not_full_may_lack_their_results_but_no_others(loses):
    def flushed(numbers, outcome):
        return sorted(numbers)[: len(numbers) - (7 if outcome.struck else 3)]

    program = Imitated(flushed, at("after_commit", 0 if loses else 1))
    with pytest.raises(Different, match="missing in out") if loses else nullcontext():
        program.check(batch=10)


def test_refused_request_needs_all_its_results_or_none():
    def service(*, has_outbox):
        def results(numbers, outcome):
            events = [("event", one) for one in numbers if has_outbox or one not in outcome.refused]
            return [("row", one) for one in numbers] + events

        return Imitated(results, at("after_fetch", 0), uncertain="refused", requests=True)

    service(has_outbox=True).check()
    with pytest.raises(Different, match=r"(?s)missing in out: event.*all of them, or none"):
        service(has_outbox=False).check()


# the user's load


def loaded(tmp_path, *contents, topic=None, number=100):
    files = []
    for position, content in enumerate(contents):
        (tmp_path / str(position)).write_bytes(content if isinstance(content, bytes) else content.encode("utf-16"))
        files.append(inputs.File(tmp_path / str(position), topic))
    source = inputs.of_files(files, Counter(orders=2, payments=2))
    return [(one.record.topic, one.record.value) for one in source.first(number)]


def test_file_with_a_number_is_repeated_for_several_topics(tmp_path):
    lines = '{"value": {"id": {n}}}\r\n{"topic": "payments", "key": "k", "value": "p{n}"}\r\n'
    expected = [("orders", b'{"id":1}'), ("payments", b"p1"), ("orders", b'{"id":2}')]
    assert loaded(tmp_path, lines, topic="orders", number=3) == expected


def test_backups_are_merged_by_time(tmp_path):
    def backup(topic, *times):
        with (tmp_path / "backup").open("wb") as file:
            records = [record(None, f"{{n}}{time}", topic)._replace(timestamp=time) for time in times]
            backup_file.write(file, backup_file.Header(topic, 2, 1, {}), records)
        return (tmp_path / "backup").read_bytes()

    found = loaded(tmp_path, backup("orders", 1, 3), backup("payments", 2))
    assert found == [("orders", b"{n}1"), ("payments", b"{n}2"), ("orders", b"{n}3")]
    with pytest.raises(ValueError, match="incomplete"):
        loaded(tmp_path, gzip.decompress(backup("orders", 1, 3)).rpartition(b'{"records"')[0])


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ({"value": "v"}, 'line 1 has no "topic"'),
        ({"id": 1}, "the field 'id' is unknown"),
        ({"topic": "orders", "value": "v", "partition": 2}, "orders has only 2"),
    ],
)
def test_wrong_load_is_refused(tmp_path, line, message):
    with pytest.raises(ValueError, match=message):
        loaded(tmp_path, json.dumps(line))


@pytest.mark.parametrize(("line", "why"), [("echo {n}", ""), ("true {n}", "nothing"), ("echo {n}; exit 7", "code 7")])
def test_request_is_accepted_if_the_command_prints_and_succeeds(tmp_path, line, why):
    said = inputs.sender(line, 30, Shell("own", {}, {}, tmp_path))(1001)
    assert (why in said, bool(said)) == (True, bool(why))


def test_too_few_requests_are_named_as_the_reason_why_no_fault_can_strike():
    check = Mock(items=inputs.requests().first(8), source=inputs.requests())
    with pytest.raises(Unfinished, match=r"--records 8 leaves no request for a fault.*at least 10"):
        Experiment(check, 8, Deadline()).run(0, ["kill"], MOMENTS)
