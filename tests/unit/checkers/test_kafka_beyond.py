"""Anomaly classes that Jepsen does not have: the smallest history of each, and the rules that forbid it."""

import re
from pathlib import Path

import pytest

from tautolog_checkers import Outcome, check_history
from tautolog_checkers.history.problems import HistoryError
from tautolog_checkers.kafka.checks import anti_dependencies
from tautolog_checkers.kafka.rules import CLASSES, RulesError, named_rules

REWINDS = ["nonmonotonic-poll", "committed-offset-regression", "consumed-twice"]


class History:
    def __init__(self):
        self.events = []

    def do(self, process, f, value, type="ok", asked=None, **extra):  # noqa: A002  # the event's own word
        for kind, content in (("invoke", value if asked is None else asked), (type, value)):
            self.events.append(
                {"index": len(self.events), "process": process, "type": kind, "f": f, "value": content, **extra}
            )
        return self

    def send(self, process, key, offset, value, **extra):
        return self.do(process, "send", [["send", key, [offset, value]]], asked=[["send", key, value]], **extra)

    def poll(self, process, polled, **extra):
        return self.do(process, "poll", [["poll", polled]], asked=[["poll"]], **extra)

    def counts(self, **options):
        return check_history(self.events, **options).anomalies

    def outcome(self, profile):
        return check_history(self.events, profile).outcome


def test_changed_value_is_corrupt_payload_not_phantom_read():
    history = History().send(0, "x", 0, "a").poll(1, {"x": [[0, "b"]]})
    counts = history.counts()
    assert counts["corrupt-payload"] == 1
    assert "phantom-read" not in counts
    assert history.outcome("default") is Outcome.VIOLATED


def rewound_group(**allowed):
    """`billing` commits offset 2 of `x`, gets back 0, and reads both records again."""
    history = History().send(0, "x", 0, "a").send(0, "x", 1, "b")
    history.poll(1, {"x": [[0, "a"], [1, "b"]]}, group="billing").do(1, "commit", {"x": 2}, group="billing")
    history.do(1, "committed", {"x": 0}, group="billing").poll(1, {"x": [[0, "a"], [1, "b"]]}, group="billing")
    allowed = {"classes": REWINDS, "group": "billing", "key": "x", "offsets": [0, 1]} | allowed
    for f, value in (("rules", f"default,forbid={'+'.join(REWINDS)}"), ("allow", allowed)):
        history.events.append(
            {"index": len(history.events), "process": "cluster", "type": "info", "f": f, "value": value}
        )
    return history.events


def test_allow_event_permits_what_it_names_unless_other_rules_are_chosen():
    verdict = check_history(rewound_group())
    assert verdict.holds
    assert list(verdict.anomalies) == list(verdict.examples) == REWINDS
    assert not check_history(rewound_group(), "simulation").holds


@pytest.mark.parametrize("other", [{"group": "audit"}, {"key": "y"}, {"offsets": [1, 1]}, {"classes": ["unseen"]}])
def test_allow_event_permits_nothing_else(other):
    assert list(check_history(rewound_group(**other)).forbidden) == REWINDS


def test_reason_names_an_anomaly_that_is_not_allowed():
    verdict = check_history(rewound_group(offsets=[0, 0]))
    assert [anomaly.offsets for anomaly in verdict.examples["consumed-twice"]] == [(1,)]


@pytest.mark.parametrize("wrong", [{"classes": ["typo"]}, {"offsets": 3}, {"groups": "billing"}])
def test_malformed_allow_event_is_refused(wrong):
    with pytest.raises(HistoryError, match="classes"):
        check_history(rewound_group(**wrong))


def test_unexplained_offset_gap():
    history = History().send(0, "x", 0, "a").send(0, "x", 2, "b").poll(1, {"x": [[0, "a"], [2, "b"]]})
    assert history.counts() == {"unexplained-hole": 1}
    assert history.outcome("default") is Outcome.HOLDS
    assert history.outcome("idempotent") is Outcome.VIOLATED
    history.do(5, "send", [["send", "x", "c"]], type="info")
    assert history.counts() == {"unexplained-hole": 1}, "it began after the record behind the hole was there"
    history = History().send(0, "x", 0, "a").do(5, "send", [["send", "x", "c"]], type="info").send(0, "x", 2, "b")
    assert history.poll(1, {"x": [[0, "a"], [2, "b"]]}).counts() == {}


@pytest.mark.parametrize(("markers", "holes"), [(None, 1), ([3, 1, 2], 0), ([1, 2, 5], 1), ([], 3), ("all", 1)])
def test_markers_that_the_last_read_names_explain_their_own_offsets_and_no_others(markers, holes):
    history = History().do(0, "txn", [["send", "x", [0, "a"]]], asked=[["send", "x", "a"]]).send(0, "x", 4, "b")
    history.poll(9, {"x": [[0, "a"], [4, "b"]]})
    last_read = {"process": 9} | ({} if markers is None else {"markers": {"x": markers}})
    history.events.append({"process": "cluster", "type": "info", "f": "final-read", "value": last_read})
    assert history.counts().get("unexplained-hole", 0) == holes


def test_offsets_against_real_time_are_nonlinearizable():
    history = History().send(0, "x", 1, "a").send(1, "x", 0, "b").poll(2, {"x": [[0, "b"], [1, "a"]]})
    assert history.counts()["log-nonlinearizable"] == 1


def test_half_visible_transaction_is_torn():
    history = History()
    history.do(
        0, "txn", [["send", "x", [0, "a"]], ["send", "y", [0, "b"]]], asked=[["send", "x", "a"], ["send", "y", "b"]]
    )
    history.send(1, "y", 2, "c").poll(2, {"x": [[0, "a"]], "y": [[2, "c"]]})
    assert history.counts()["torn-transaction"] == 1
    assert history.outcome("transactional") is Outcome.VIOLATED


def test_fractured_read_is_counted_but_allowed():
    history = History().send(1, "y", 0, "z")
    history.do(
        0, "txn", [["send", "x", [0, "a"]], ["send", "y", [1, "b"]]], asked=[["send", "x", "a"], ["send", "y", "b"]]
    )
    history.poll(2, {"x": [[0, "a"]], "y": [[0, "z"]]}).poll(3, {"y": [[1, "b"]]})
    assert history.counts()["fractured-read"] == 1
    assert history.counts()["G-single"] == 1
    assert history.outcome("default") is Outcome.HOLDS
    assert history.outcome("producer=transactional,forbid=fractured-read+G2") is Outcome.VIOLATED


def test_long_fork_is_g2():
    history = History().send(0, "x", 0, "x0").send(0, "y", 0, "y0").send(1, "x", 1, "x1").send(2, "y", 1, "y1")
    history.poll(3, {"x": [[0, "x0"], [1, "x1"]], "y": [[0, "y0"]]}).poll(
        4, {"y": [[0, "y0"], [1, "y1"]], "x": [[0, "x0"]]}
    )
    assert history.counts() == {"G2": 1}


def test_read_beyond_the_last_stable_offset():
    history = History().send(0, "x", 0, "a").send(0, "x", 1, "b")
    history.poll(1, {"x": [[0, "a"], [1, "b"]]}, **{"last-stable-offset": {"x": 1}})
    assert history.counts() == {"read-beyond-lso": 1}


def test_high_watermark_regression():
    history = History().poll(0, {}, **{"high-watermark": {"x": 5}}).poll(1, {}, **{"high-watermark": {"x": 4}})
    assert history.counts() == {"high-watermark-regression": 1}
    assert (
        History().poll(0, {}, **{"high-watermark": {"x": 5}}).poll(1, {}, **{"high-watermark": {"x": 5}}).counts() == {}
    )


def test_two_owners_in_one_generation():
    history = (
        History().do(0, "assigned", ["x"], group="g", generation=3).do(1, "assigned", ["x"], group="g", generation=3)
    )
    assert history.counts() == {"two-owners": 1}
    history = (
        History().do(0, "assigned", ["x"], group="g", generation=3).do(1, "assigned", ["x"], group="g", generation=4)
    )
    assert history.counts() == {}


def test_zombie_write_and_zombie_commit():
    history = (
        History()
        .send(0, "x", 0, "a", **{"producer-id": 7, "epoch": 1})
        .send(1, "x", 1, "b", **{"producer-id": 7, "epoch": 0})
    )
    assert history.counts()["zombie-write"] == 1
    history = (
        History().do(1, "assigned", ["x"], group="g", generation=2).do(0, "commit", {"x": 5}, group="g", generation=1)
    )
    assert history.counts() == {"zombie-commit": 1}


def test_committed_offset_regression():
    history = History().do(0, "commit", {"x": 5}, group="g").do(1, "committed", {"x": 4}, group="g")
    assert history.counts() == {"committed-offset-regression": 1}
    history = History().do(0, "commit", {"x": 5}, group="g").do(1, "commit", {"x": 4}, group="g")
    assert history.do(1, "committed", {"x": 4}, group="g").counts() == {}


def test_sequence_gaps_and_duplicates():
    def of(*sequences):
        history = History()
        for offset, sequence in enumerate(sequences):
            history.send(0, "x", offset, f"v{offset}", **{"producer-id": 1, "epoch": 0, "sequence": sequence})
        return {name: n for name, n in history.counts().items() if name.startswith("sequence")}

    assert of(0, 1, 2) == {}
    assert of(0, 2) == {"sequence-gap": 1}
    assert of(0, 1, 1) == {"sequence-duplicate": 1}


def handled(*extra):
    history = History().send(0, "x", 0, "a").send(0, "x", 1, "b").poll(1, {"x": [[0, "a"], [1, "b"]]})
    for f, offset in extra:
        history.do(1, f, ["x", offset], group="g")
    return history


def test_unprocessed_and_twice_finished_records():
    assert handled(("process", 0), ("process", 1)).counts() == {}
    assert handled(("process", 0), ("dead-letter", 1)).counts() == {}
    lost = handled(("process", 0))
    assert lost.counts() == {"unprocessed": 1}
    assert lost.outcome("at-least-once") is Outcome.VIOLATED
    assert lost.outcome("worker=none") is Outcome.HOLDS
    assert handled(("process", 0), ("process", 1), ("dead-letter", 1)).counts() == {"processed-and-dead-lettered": 1}


def test_consumed_twice_counts_only_after_a_commit():
    history = handled(("process", 0), ("process", 1), ("process", 0))
    assert "consumed-twice" not in history.counts()
    history = (
        handled(("process", 0), ("process", 1))
        .do(1, "commit", {"x": 2}, group="g")
        .do(2, "process", ["x", 0], group="g")
    )
    assert history.counts()["consumed-twice"] == 1
    assert history.outcome("exactly-once") is Outcome.VIOLATED


def test_effect_applied_twice_and_order_per_key():
    assert History().do(0, "effect", "e1").do(1, "effect", "e1").counts() == {"effect-applied-twice": 1}
    history = handled()
    history.do(1, "process", ["x", 1], group="g", **{"order-key": "k"}).do(
        1, "process", ["x", 0], group="g", **{"order-key": "k"}
    )
    assert history.counts() == {"order-per-key": 1}


def test_a_crash_allows_as_many_duplicates_as_were_in_flight():
    def beyond(history, window):
        return history.counts(rules=f"worker=at-least-once,in-flight={window}").get("duplicates-beyond-window", 0)

    again = handled(("process", 0), ("process", 1), ("process", 0), ("process", 1))
    assert beyond(again, 5) == 2
    assert beyond(again.do(3, "crash", None, type="info"), 5) == 2, "a crash afterwards excuses nothing"
    again = handled(("process", 0), ("process", 1)).do(3, "crash", None, type="info")
    for offset in (0, 1):
        again.do(1, "process", ["x", offset], group="g")
    assert [beyond(again, window) for window in (0, 1, 2)] == [2, 1, 0]
    again.do(2, "assigned", ["x"], group="g", generation=2).do(2, "process", ["x", 1], group="g")
    assert [beyond(again, window) for window in (0, 1, 2)] == [3, 1, 0]


def test_settings_decide_which_classes_are_forbidden():
    assert "lost-write" in named_rules("idempotent").forbidden
    assert "lost-write" not in named_rules("acks=1").forbidden
    assert "duplicate" not in named_rules("producer=plain").forbidden
    assert "poll-skip" not in named_rules("consumer=subscribe").forbidden
    assert "G1a" not in named_rules("isolation=read_uncommitted").forbidden
    assert set(named_rules("exactly-once").forbidden) <= set(CLASSES)
    for wrong in ("nothing", "acks=2", "forbid=nothing", "in-flight=x"):
        with pytest.raises(RulesError):
            named_rules(wrong)


def test_named_rules_can_be_combined_with_settings():
    both = named_rules("at-least-once,in-flight=5,forbid=G2")
    assert both.in_flight == 5
    assert both.forbidden == named_rules("at-least-once").forbidden | {"G2"}
    assert "duplicate" not in named_rules("exactly-once, producer=plain").forbidden
    default = named_rules("default").forbidden
    assert named_rules("default,allow=poll-skip,forbid=G2").forbidden == default - {"poll-skip"} | {"G2"}
    with pytest.raises(RulesError, match="default can be followed by forbid= and allow= only, not by acks="):
        named_rules("default,acks=1")


def test_verdict_names_its_rules():
    history = History().send(0, "x", 0, "a").send(0, "x", 2, "b").poll(1, {"x": [[0, "a"], [2, "b"]]})
    assert check_history(history.events).rules == "default, assign (allows unexplained-hole)"


def test_polled_records_of_a_group_transaction_are_consumed():
    def group(f="txn", between=None):
        history = (
            History().send(9, "x", 0, "a").do(1, "subscribe", ["x"], group="g").do(2, "subscribe", ["x"], group="g")
        )
        polled = [["poll", {"x": [[0, "a"]]}]]
        history.do(1, f, polled, asked=[["poll"]])
        if between is not None:
            history.do(1, "commit", {"x": between}, group="g")
        return history.do(2, f, polled, asked=[["poll"]])

    assert group().counts()["consumed-twice"] == 1
    assert group().outcome("exactly-once") is Outcome.VIOLATED
    assert group().outcome("transactional") is Outcome.VIOLATED
    assert group().outcome("default") is Outcome.HOLDS
    assert "consumed-twice" not in group("poll").counts(), "nothing was committed in between"
    assert "consumed-twice" not in group("poll", between=0).counts()
    assert group("poll", between=1).counts()["consumed-twice"] == 1
    assert group("poll").counts(rules="transactional")["consumed-twice"] == 1
    assert "consumed-twice" not in group("poll", between=0).counts(rules="transactional"), "it commits by itself"


def test_record_after_an_offset_reset_is_not_consumed_twice():
    history = handled(("process", 0), ("process", 1)).do(1, "commit", {"x": 2}, group="g")
    history.do(1, "commit", {"x": 0}, group="g").do(2, "process", ["x", 0], group="g")
    assert "consumed-twice" not in history.counts()


def test_assigned_partition_without_processing_counts_as_unprocessed():
    history = handled(("process", 0), ("process", 1)).send(0, "y", 0, "c").poll(3, {"y": [[0, "c"]]})
    assert history.counts() == {}, "another group may own y"
    assert history.do(2, "assigned", ["y"], group="g", generation=1).counts() == {"unprocessed": 1}


def test_worker_without_process_events_is_checked_only_on_request():
    history = (
        History().send(0, "x", 0, "a").do(1, "assigned", ["x"], group="g", generation=1).poll(1, {"x": [[0, "a"]]})
    )
    assert history.counts() == {}
    assert history.counts(rules="at-least-once") == {"unprocessed": 1}


def test_polled_records_of_a_transaction_are_processed():
    def consumed(f="txn", kind="ok"):
        history = History().send(9, "x", 0, "a").send(9, "x", 1, "b").poll(8, {"x": [[0, "a"], [1, "b"]]})
        history.do(1, "subscribe", ["x"], group="g")
        for offset, value, how in ((0, "a", "ok"), (1, "b", kind)):
            history.do(1, f, [["poll", {"x": [[offset, value]]}]], asked=[["poll"]], type=how)
        return history

    assert consumed().outcome("exactly-once") is consumed("poll").outcome("exactly-once") is Outcome.HOLDS
    assert consumed(kind="info").outcome("exactly-once") is Outcome.HOLDS
    assert consumed().do(1, "commit", {"x": 2}, group="g").outcome("exactly-once") is Outcome.HOLDS
    assert consumed(kind="fail").counts(rules="exactly-once") == {"unprocessed": 1}
    unknown = consumed(kind="fail").do(1, "txn", [["poll"]], type="info")
    assert unknown.outcome("exactly-once") is Outcome.HOLDS, "it may have polled that"
    assert consumed("poll").counts(rules="at-least-once") == {"unprocessed": 2}
    processed = consumed().do(1, "process", ["x", 0], group="g")
    assert processed.counts(rules="exactly-once") == {"unprocessed": 1}, "it has process events"


def test_each_group_must_process_all_records():
    history = handled(("process", 0), ("process", 1)).do(3, "process", ["x", 0], group="h")
    assert history.counts() == {"unprocessed": 1}
    history = (
        handled(("process", 0), ("process", 1))
        .do(3, "process", ["x", 0], group="h")
        .do(3, "dead-letter", ["x", 1], group="h")
    )
    assert history.counts() == {}


def test_unknown_send_explains_a_sequence_gap():
    ids = {"producer-id": 1, "epoch": 0}
    history = History().send(0, "x", 0, "a", sequence=2**31 - 1, **ids)
    history.do(0, "send", [["send", "x", "b"]], type="info", sequence=0, **ids).send(0, "x", 2, "c", sequence=1, **ids)
    assert "sequence-gap" not in history.counts()


def test_commit_with_an_old_epoch_is_a_zombie_commit():
    ids = {"transactional-id": "t"}
    history = History().send(0, "x", 0, "a", epoch=2, **ids).do(1, "commit", {"x": 1}, group="g", epoch=1, **ids)
    assert history.counts()["zombie-commit"] == 1


def test_members_are_distinguished_by_name():
    def owned(first, second):
        history = History().do(0, "assigned", ["x"], group="g", generation=3, member=first)
        return history.do(1, "assigned", ["x"], group="g", generation=3, member=second).counts()

    assert owned("m1", "m2") == {"two-owners": 1}
    assert owned("m1", "m1") == {}, "the same member, in another process"


def test_last_stable_offset_may_be_in_the_invocation():
    history = History().do(0, "poll", [["poll", {"x": [[0, "a"]]}]], asked=[["poll"]])
    history.events[0]["last-stable-offset"] = {"x": 0}
    assert history.counts()["read-beyond-lso"] == 1


def test_transactional_sends_explain_gaps_by_markers():
    history = History().do(
        0, "send", [["send", "x", [0, "a"]], ["send", "y", [0, "b"]]], asked=[["send", "x", "a"], ["send", "y", "b"]]
    )
    history.send(1, "x", 2, "c").send(1, "y", 2, "d").poll(2, {"x": [[0, "a"], [2, "c"]], "y": [[2, "d"]]})
    assert history.counts()["unexplained-hole"] == 2
    assert "torn-transaction" not in history.counts()
    assert history.counts(rules="transactional") == {"lost-write": 1, "unseen": 1, "torn-transaction": 1}


def test_very_large_offset_gap_is_fast():
    history = History().send(0, "x", 0, "a").send(0, "x", 1 << 60, "b").poll(1, {"x": [[0, "a"], [1 << 60, "b"]]})
    assert history.counts() == {"unexplained-hole": (1 << 60) - 1}


def test_g2_is_searched_in_large_histories_if_forbidden(monkeypatch):
    monkeypatch.setattr(anti_dependencies, "MOST", 1)
    history = History().send(0, "x", 0, "x0").send(0, "y", 0, "y0").send(1, "x", 1, "x1").send(2, "y", 1, "y1")
    history.poll(3, {"x": [[0, "x0"], [1, "x1"]], "y": [[0, "y0"]]})
    history.poll(4, {"y": [[0, "y0"], [1, "y1"]], "x": [[0, "x0"]]})
    assert history.counts() == {}
    assert history.outcome("forbid=G2") is Outcome.VIOLATED
    reasons = check_history(history.events, "forbid=G2").examples["G2"][0].text
    assert reasons.count("(wr)") == reasons.count("(rw)") == 2


def test_aborted_transaction_explains_a_sequence_gap():
    def sequences(f, kind):
        history = History()
        for sequence, offset, how in ((0, 0, "ok"), (1, None, kind), (2, 3, "ok")):
            fields = {"producer-id": 1, "epoch": 0, "sequence": sequence}
            completed, asked = [["send", "x", [offset, sequence]]], [["send", "x", sequence]]
            history.do(0, f, asked if offset is None else completed, type=how, asked=asked, **fields)
        return history

    assert "sequence-gap" not in sequences("txn", "fail").counts()
    assert "sequence-gap" not in sequences("send", "info").counts()
    assert sequences("send", "fail").counts()["sequence-gap"] == 1
    assert "sequence-gap" not in sequences("send", "fail").counts(rules="transactional")


def test_unknown_processing_does_not_count_as_unprocessed():
    for f in ("process", "dead-letter"):
        history = handled(("process", 0)).do(1, f, ["x", 1], type="info", group="g")
        assert history.counts() == {}
        assert "unprocessed" in handled(("process", 0)).do(1, f, ["x", 1], type="fail", group="g").counts()


def test_overlapping_processing_does_not_violate_order_per_key():
    def processed(*steps):
        history = History()
        for process, kind, offset in steps:
            value, fields = ["x", offset], {"group": "g", "order-key": "k"}
            history.events.append(
                {
                    "index": len(history.events),
                    "process": process,
                    "type": kind,
                    "f": "process",
                    "value": value,
                    **fields,
                }
            )
        return history.counts().get("order-per-key", 0)

    one, two = [(1, "invoke", 1), (1, "ok", 1)], [(2, "invoke", 2), (2, "ok", 2)]
    assert processed(*two, *one) == 1
    assert processed(two[0], one[0], one[1], two[1]) == 0, "they overlap"
    assert processed((3, "invoke", 1), (3, "info", 1), *two, *one) == 0, "it may have been processed before"
    assert processed((3, "invoke", 2), (3, "info", 2), *one, *two) == 0
    assert processed((3, "invoke", 2), (3, "info", 2), *two, *one) == 1


def test_new_assignment_explains_a_poll_skip():
    history = History().send(9, "x", 0, "a").send(9, "x", 1, "b").send(9, "x", 2, "c")
    history.do(0, "assigned", ["x"], group="g", generation=1).poll(0, {"x": [[0, "a"]]})
    history.do(0, "assigned", [], group="g", generation=2).do(1, "assigned", ["x"], group="g", generation=2)
    history.poll(1, {"x": [[1, "b"]]}).do(0, "assigned", ["x"], group="g", generation=3).poll(0, {"x": [[2, "c"]]})
    assert history.outcome("default") is Outcome.HOLDS
    assert check_history(history.events).rules == "default, subscribe"


def test_record_after_a_seek_is_not_consumed_twice():
    def again(*between):
        history = History().send(9, "x", 0, "a").do(1, "subscribe", ["x"], group="g").poll(1, {"x": [[0, "a"]]})
        history.do(1, "commit", {"x": 1}, group="g")
        for f, value in between:
            history.do(1, f, value, group="g")
        return history.poll(1, {"x": [[0, "a"]]}).counts().get("consumed-twice", 0)

    assert again() == again(("seek", ["y"])) == again(("seek", ["x"]), ("subscribe", ["x"])) == 1
    assert again(("seek", ["x"])) == again(("seek", None)) == again(("seek", None), ("seek", ["y"])) == 0


@pytest.mark.parametrize("first", [["subscribe"], ["assigned"], ["subscribe", "assigned"]], ids="-".join)
@pytest.mark.parametrize("second", [["subscribe"], ["assigned"], ["subscribe", "assigned"]], ids="-".join)
def test_polls_belong_to_the_group_that_a_subscription_or_an_assignment_names(first, second):
    def consumed_twice(second_group):
        history = History().send(9, "x", 0, "a")
        for process, events, group in ((1, first, "g"), (2, second, second_group)):
            for f in events:
                history.do(process, f, ["x"], group=group, generation=process)
            history.poll(process, {"x": [[0, "a"]]}).do(process, "commit", {"x": 1}, group=group)
        return history.counts().get("consumed-twice", 0)

    assert consumed_twice("g") == 1
    assert consumed_twice("another") == 0


def test_acks_below_all_imply_a_plain_producer():
    assert "duplicate" not in named_rules("acks=1").forbidden
    assert "nonmonotonic-send" not in named_rules("acks=0").forbidden
    assert "duplicate" in named_rules("acks=1,producer=idempotent").forbidden
    assert "duplicate" in named_rules("acks=all").forbidden


def test_sequences_are_checked_per_producer_id_or_transactional_id():
    def sequences(**names):
        history = History()
        for process, offset, sequence in ((0, 0, 0), (1, 1, 0), (0, 2, 1), (1, 3, 2)):
            fields = {name.replace("_", "-"): ids[process] for name, ids in names.items()}
            history.send(process, "x", offset, f"v{offset}", epoch=0, sequence=sequence, **fields)
        return {name: n for name, n in history.counts().items() if name.startswith("sequence")}

    assert sequences(producer_id="ab") == sequences(transactional_id="ab") == {"sequence-gap": 1}
    assert sequences(producer_id=[["a"], {"b": 1}]) == {"sequence-gap": 1}, "an id may be anything"
    assert sequences() == {}


def test_group_id_may_be_any_json_value():
    history = (
        History().send(9, "x", 0, "a").do(1, "subscribe", ["x"], group=["g"]).poll(1, {"x": [[0, "a"]]}, group=["g"])
    )
    history.do(1, "commit", {"x": 1}, group=["g"]).poll(2, {"x": [[0, "a"]]}, group=["g"])
    assert history.counts() == {"consumed-twice": 1}


def test_producer_id_minus_one_means_no_producer():
    history = History()
    for offset, value in enumerate("abc"):
        history.send(0, "x", offset, value, **{"producer-id": -1, "epoch": -1, "sequence": -1})
    assert history.counts() == {"unseen": 3}
    history = History()
    for offset, epoch in enumerate((1, 0)):
        history.send(0, "x", offset, offset, **{"producer-id": -1, "transactional-id": "t", "epoch": epoch})
    assert history.counts()["zombie-write"] == 1


def test_compacted_history_holds_with_the_documented_rules():
    page = (Path(__file__).parents[3] / "docs/how-to/check-your-kafka.md").read_text(encoding="utf-8")
    (allowed,) = re.findall(r"`(allow=unseen[^`]*)`", page)
    history = History().send(0, "x", 0, "a").send(0, "x", 1, "b").send(0, "x", 3, "d")
    history.poll(1, {"x": [[0, "a"]]}).poll(1, {"x": [[3, "d"]]}).poll(2, {"x": [[0, "a"], [3, "d"]]})
    assert {"lost-write", "unseen", "poll-skip", "int-poll-skip", "unexplained-hole"} == set(history.counts())
    assert history.outcome("default") is Outcome.VIOLATED
    assert history.outcome(allowed) is Outcome.HOLDS
