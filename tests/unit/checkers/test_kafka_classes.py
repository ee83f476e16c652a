"""Each anomaly class of the kafka workload: the smallest history, and similar histories without the anomaly."""

from itertools import count

import pytest

from tautolog_checkers import Outcome, check_history
from tautolog_checkers.history.problems import HistoryError


class History:
    """Builds a history event by event."""

    def __init__(self):
        self.events = []
        self.ids = count()

    def add(self, process, type, f, value, **extra):  # noqa: A002  # the event's own word
        self.events.append({"index": next(self.ids), "process": process, "type": type, "f": f, "value": value, **extra})
        return self

    def do(self, process, f, value, type="ok", **extra):  # noqa: A002  # the event's own word
        begun = value if f in {"assign", "subscribe"} else [[m[0]] if m[0] == "poll" else _asked(m) for m in value]
        return self.add(process, "invoke", f, begun).add(process, type, f, value, **extra)

    def send(self, process, *sends, **options):
        return self.do(process, "send", [["send", *send] for send in sends], **options)

    def poll(self, process, *polls, **options):
        return self.do(process, "poll", [["poll", poll] for poll in polls], **options)

    def txn(self, process, *micro, **options):
        return self.do(process, "txn", [list(m) for m in micro], **options)

    def check(self, **options):
        return check_history(self.events, **options)

    def counts(self, **options):
        return self.check(**options).anomalies


def _asked(micro):
    name, key, value = micro
    return [name, key, value[1] if isinstance(value, list) else value]


def sent(*values, key="x", process=9):
    history = History()
    for offset, value in enumerate(values):
        history.send(process, (key, [offset, value]))
    return history


def test_a_clean_history_holds():
    verdict = sent("a", "b").poll(0, {"x": [[0, "a"], [1, "b"]]}).check()
    assert verdict.outcome is Outcome.HOLDS
    assert verdict.anomalies == {}
    assert verdict.partitions == {"x": Outcome.HOLDS}


def test_no_operations_is_unknown():
    verdict = History().add("nemesis", "info", "kill", None).check()
    assert (verdict.outcome, verdict.reason) == (Outcome.UNKNOWN, "no operations")


def test_inconsistent_offsets_count_per_offset():
    history = sent("a", "b").send(1, ("x", [1, "c"]))
    history.poll(2, {"x": [[0, "a"], [1, "b"]]}).poll(3, {"x": [[1, "c"]]})
    assert history.counts()["inconsistent-offsets"] == 1
    (anomaly,) = history.check().examples["inconsistent-offsets"]
    assert set(anomaly.operations) == {2, 4}, "the operations that report each value"


def test_wrong_polled_value_names_send_and_poll():
    found = sent("a", "b").poll(1, {"x": [[0, "z"], [1, "b"]]}).check().examples
    assert set(found["inconsistent-offsets"][0].operations) == {0, 4}
    assert found["corrupt-payload"][0].operations == (0, 4)


def test_unknown_send_conflicts_only_if_it_was_polled():
    history = History().send(0, ("x", [0, 1]), ("y", 1), type="info").send(1, ("x", [0, 2]))
    assert "inconsistent-offsets" not in history.counts()
    history.poll(2, {"y": [[5, 1]]})
    assert history.counts()["inconsistent-offsets"] == 1


def test_aborted_read():
    history = History().send(0, ("x", 2), ("y", 3), type="fail").poll(1, {"x": [[0, 2]]})
    assert history.counts() == {"G1a": 1}
    assert history.check().witness == (0, 2)
    assert "G1a" not in History().send(0, ("x", 2), type="fail").poll(1, {"x": [[0, 2]]}, type="fail").counts()


def test_aborted_reads_are_counted_as_jepsen_does():
    """Each poll of a successful operation counts once. The own poll of a failed transaction is a precommitted read."""
    own = History().txn(0, ("send", "x", [0, 2]), ("poll", {"x": [[0, 2]]}), type="fail")
    assert own.counts() == {"precommitted-read": 1}
    own.poll(1, {"x": [[0, 2]]}, {"x": [[0, 2]]})
    assert own.counts()["G1a"] == 2


def test_lost_write_before_a_polled_offset():
    history = History().send(0, ("x", [0, "a"])).send(0, ("x", [1, "b"]), ("x", [3, "d"]))
    history.send(1, ("x", "c"), type="info").poll(0, {"x": [[2, "c"]]})
    assert history.counts()["lost-write"] == 2


def test_lost_write_with_inconsistent_offsets():
    history = History().send(0, ("x", [0, "a"])).send(0, ("x", [0, "b"]), ("x", [2, "c"]))
    assert history.poll(0, {"x": [[0, "b"], [2, "c"]]}).counts()["lost-write"] == 1


def test_unknown_transaction_is_lost_only_if_it_committed():
    history = History().send(0, ("x", "a"), ("y", [0, "b"]), type="info").send(1, ("y", "c"), type="info")
    history.poll(3, {"y": [[1, "c"]]})
    assert "lost-write" not in history.counts()
    assert history.poll(2, {"x": [[0, "a"]]}).counts()["lost-write"] == 1


def skipping():
    history = History().send(3, *(("x", v) for v in "abcdg"), type="info")
    history.poll(0, {"x": [[1, "a"], [2, "b"]]}).poll(1, {"x": [[3, "c"]]})
    return history


def test_poll_skip_counts_only_known_records():
    history = skipping().poll(0, {"x": [[4, "d"]]}).send(2, ("x", [6, "f"])).poll(0, {"x": [[7, "g"]]})
    assert history.counts()["poll-skip"] == 2


@pytest.mark.parametrize("f", ["assign", "subscribe"])
def test_new_assignment_resets_the_positions_of_removed_keys(f):
    kept = skipping().do(0, f, ["x", "y"]).poll(0, {"x": [[4, "d"]]})
    assert kept.counts()["poll-skip"] == 1
    assert kept.check().outcome is (Outcome.VIOLATED if f == "assign" else Outcome.HOLDS)
    left = skipping().do(0, f, ["y"]).poll(0, {"x": [[4, "d"]]})
    assert "poll-skip" not in left.counts()
    failed = skipping().do(0, f, ["y"], type="fail").poll(0, {"x": [[4, "d"]]})
    assert failed.counts()["poll-skip"] == 1


def test_seek_to_beginning_is_not_a_nonmonotonic_poll():
    history = sent(0, 1).poll(0, {"x": [[0, 0], [1, 1]]})
    history.do(0, "assign", ["x"], **{"seek-to-beginning?": True}).poll(0, {"x": [[0, 0], [1, 1]]})
    assert history.counts() == {}


@pytest.mark.parametrize(
    ("f", "value", "forgets"),
    [
        ("seek", ["x"], True), ("seek", {"x": 0}, True), ("seek", None, True), ("seek", ["y"], False),
        ("unsubscribe", None, True), ("close", None, True), ("crash", None, True),
    ],
)  # fmt: skip
def test_successful_seek_resets_the_position(f, value, forgets):
    def read(kind):
        history = sent(0, 1, 2, 3).poll(8, {"x": [[n, n] for n in range(4)]}).poll(1, {"x": [[1, 1], [2, 2]]})
        history.add(1, "invoke", f, value).add(1, kind, f, value)
        return history.poll(1, {"x": [[0, 0]]}).counts()

    assert read("ok") == read("info") == ({} if forgets else {"nonmonotonic-poll": 1})
    assert read("fail") == {"nonmonotonic-poll": 1}


@pytest.mark.parametrize("f", ["seek", "unsubscribe", "close", "crash"])
def test_closing_the_producer_resets_its_send_order(f):
    history = (
        History().send(0, ("x", [3, "c"])).add(0, "invoke", f, None).add(0, "ok", f, None).send(0, ("x", [1, "a"]))
    )
    assert history.counts().get("nonmonotonic-send", 0) == (f in {"seek", "unsubscribe"})


def test_unsuccessful_polls_do_not_move_the_position():
    history = sent(0, 1, 2, 3, 4, 5).poll(8, {"x": [[n, n] for n in range(6)]}).txn(1, ("poll", {"x": [[0, 0]]}))
    again = {"x": [[1, 1], [2, 2]]}
    history.txn(1, ("poll", again), type="fail").txn(1, ("poll", again), type="info")
    assert history.counts() == {}
    history.txn(1, ("poll", {"x": [[3, 3], [4, 4]]}), type="fail").txn(1, ("poll", {"x": [[5, 5]]}))
    assert history.counts() == {"poll-skip": 2}


def test_empty_poll_keeps_the_position():
    history = (
        sent(0, 1, 2).poll(1, {"x": [[0, 0]]}).poll(1, {"x": []}).poll(1, {"x": [[2, 2]]}).poll(2, {"x": [[1, 1]]})
    )
    assert history.counts()["poll-skip"] == 1


@pytest.mark.parametrize(
    "wrong", [["poll", 0], ["poll", ""], ["poll", {}, {}], ["poll", {"x": 0}], ["poll", {"x": ""}]]
)
def test_malformed_poll_is_refused(wrong):
    history = History().add(0, "invoke", "poll", [["poll"]]).add(0, "ok", "poll", [wrong])
    with pytest.raises(HistoryError, match="expected"):
        history.check()
    for nothing in (["poll"], ["poll", None], ["poll", {}], ["poll", {"x": []}], ["poll", {"x": None}]):
        history = History().add(0, "invoke", "poll", [["poll"]]).add(0, "ok", "poll", [nothing])
        assert history.check().reason.startswith("no operation has succeeded")


def test_nonmonotonic_poll():
    history = sent("a", "b", "c", "d").poll(0, {"x": [[0, "a"], [1, "b"], [2, "c"]]})
    history.poll(0, {"x": [[1, "b"], [2, "c"], [3, "d"]]})
    assert history.counts() == {"nonmonotonic-poll": 1}


def test_nonmonotonic_send():
    history = History().send(0, ("x", [3, "c"]), ("x", [4, "d"])).send(0, ("x", [1, "a"]), ("x", [2, "b"]))
    assert history.counts()["nonmonotonic-send"] == 1
    history = History().send(0, ("x", [3, "c"])).do(0, "assign", ["y"]).send(0, ("x", [1, "a"]))
    assert "nonmonotonic-send" not in history.counts()


def test_poll_skip_within_an_operation():
    history = History().send(1, ("x", "a"), ("x", "b"), ("x", "d"), type="info")
    history.poll(0, {"x": [[1, "a"], [4, "d"]]}).poll(5, {"x": [[1, "a"]]}, {"x": [[4, "d"]]}).poll(
        6, {"x": [[2, "b"]]}
    )
    assert history.counts()["int-poll-skip"] == 2


def test_rebalance_explains_a_skip_within_an_operation():
    history = sent("a", "b", "c").poll(0, {"x": [[0, "a"], [2, "c"]]}, **{"rebalance-log": [{"keys": ["x"]}]})
    assert "int-poll-skip" not in history.counts()


def test_nonmonotonic_poll_within_an_operation():
    history = History().send(1, ("x", "a"), ("x", "b"), ("x", "c"), type="info")
    history.poll(0, {"x": [[3, "c"], [1, "a"]]}).poll(5, {"x": [[2, "b"], [3, "c"]]}, {"x": [[3, "c"]]})
    assert history.counts()["int-nonmonotonic-poll"] == 2


def test_send_skip_and_nonmonotonic_send_within_an_operation():
    history = History().send(0, ("x", [1, "a"]), ("x", "c")).send(1, ("x", "b"), type="info")
    history.poll(2, {"x": [[1, "a"], [2, "b"], [3, "c"]]})
    assert history.counts() == {"int-send-skip": 1, "log-nonlinearizable": 1}
    assert history.check().outcome is Outcome.HOLDS
    history = History().send(0, ("x", [3, "c"]), ("x", [1, "a"])).send(5, ("y", "d"), ("y", "b"), type="info")
    history.send(1, ("y", "c"), type="info").poll(6, {"y": [[2, "b"], [3, "c"], [4, "d"]]})
    assert history.counts()["int-nonmonotonic-send"] == 2


def test_duplicate_is_one_value_at_two_offsets():
    history = History().send(0, ("x", [1, "a"])).send(1, ("x", "b"), type="info").poll(2, {"x": [[2, "b"], [3, "a"]]})
    assert history.counts()["duplicate"] == 1


def test_duplicates_are_counted_with_inconsistent_offsets():
    history = History()
    for value in range(10):
        history.send(0, ("x", [0, value])).poll(1, {"x": [[1, value]]})
    counts = history.counts()
    assert (counts["duplicate"], counts["inconsistent-offsets"]) == (10, 2)


def test_failed_polls_count_as_evidence_and_failed_sends_do_not():
    history = History().send(0, ("x", [1, 0])).send(0, ("x", [2, 1]), type="fail")
    history.poll(1, {"x": [[11, 0], [12, 1]]}, type="fail")
    assert history.counts()["duplicate"] == 1


def test_unseen_counts_acknowledged_values_only():
    history = sent("a", "b").poll(0, {"x": [[0, "a"]]}).send(1, ("y", "c"), type="info").poll(2, {"y": [[0, "c"]]})
    assert history.counts() == {"unseen": 1}


def test_precommitted_read_counts_per_operation():
    history = History().txn(
        0, ("send", "x", [0, "a"]), ("send", "y", [0, "b"]), ("poll", {"x": [[0, "a"]], "y": [[0, "b"]]})
    )
    assert history.counts()["precommitted-read"] == 1


def test_polled_value_without_a_send_is_a_phantom_read():
    assert History().poll(0, {"x": [[3, "a"]]}).counts() == {"phantom-read": 1}


@pytest.mark.parametrize("kind", ["info", "fail"])
@pytest.mark.parametrize("result", [[], [["send", "x", [0, "a"]]], None])
def test_sends_missing_in_the_completion_are_taken_from_the_invocation(kind, result):
    history = History().add(0, "invoke", "send", [["send", "x", "a"], ["send", "y", "b"]]).add(0, kind, "send", result)
    assert history.poll(1, {"y": [[0, "b"]]}).counts() == ({} if kind == "info" else {"G1a": 1})


def test_other_sends_in_the_completion_replace_the_invocation():
    history = History().add(0, "invoke", "send", [["send", "x", "a"]]).add(0, "info", "send", [["send", "x", [0, "b"]]])
    assert history.poll(1, {"x": [[0, "a"]]}).counts() == {"phantom-read": 1}


def overlapping(first, second):
    history = History()
    for process, micro in enumerate((first, second)):
        history.add(process, "invoke", "txn", [["poll"] if m[0] == "poll" else _asked(m) for m in micro])
    for process, micro in enumerate((first, second)):
        history.add(process, "ok", "txn", micro)
    return history


def test_cycle_of_writes():
    history = overlapping(
        [["send", "x", [0, "a"]], ["send", "y", [1, "a"]]], [["send", "x", [1, "b"]], ["send", "y", [0, "b"]]]
    )
    assert "G0" not in history.counts()
    assert history.counts(ww_edges=True)["G0"] == 1


def test_cycle_of_reads():
    history = overlapping(
        [["send", "x", [0, "a"]], ["poll", {"y": [[0, "b"]]}]], [["send", "y", [0, "b"]], ["poll", {"x": [[0, "a"]]}]]
    )
    verdict = history.check()
    assert verdict.anomalies == {"G1c": 1}
    assert sorted(verdict.witness) == [0, 1]
    assert verdict.examples["G1c"][0].text.count("(wr)") == 2


def test_cycle_of_writes_and_reads():
    history = overlapping(
        [["send", "x", [0, "a"]], ["send", "y", [2, "c"]]], [["poll", {"x": [[0, "a"]]}], ["send", "y", [1, "b"]]]
    )
    assert "G1c" not in history.counts()
    verdict = history.check(ww_edges=True)
    assert verdict.anomalies["G1c"] == 1
    assert "G1c" not in verdict.forbidden


def reasons(verdict, anomaly):
    return [step.rpartition(" (")[2].rstrip(")") for step in verdict.examples[anomaly][0].text.split("; ")]


def test_cycle_explanation_uses_the_edges_of_its_class():
    history = overlapping(
        [["send", "x", [0, "a"]], ["send", "y", [1, "a"]]],
        [["send", "x", [1, "b"]], ["send", "y", [0, "b"]], ["poll", {"x": [[0, "a"]]}]],
    )
    verdict = history.check(ww_edges=True)
    assert reasons(verdict, "G0") == ["ww", "ww"]
    assert sorted(reasons(verdict, "G1c")) == ["wr", "ww"]
    history = overlapping(
        [["send", "x", [0, "a"]], ["poll", {"y": [[0, "c"]], "z": [[1, "b"]]}]],
        [["send", "x", [1, "b"]], ["send", "y", [1, "b"]], ["send", "z", [1, "b"]]],
    )
    verdict = history.send(3, ("y", [0, "c"])).check(ww_edges=True)
    assert reasons(verdict, "G-single") == ["rw", "wr"]


def test_duplicate_value_keeps_its_first_write_edge():
    history = overlapping(
        [["send", "x", [0, "a"]], ["send", "y", [1, "a"]]], [["send", "x", [1, "b"]], ["send", "y", [0, "b"]]]
    )
    assert history.poll(3, {"x": [[2, "a"]]}).counts(ww_edges=True)["G0"] == 1


def test_process_cycle_connected_by_real_time_is_counted_separately():
    history = overlapping(
        [["send", "x", [0, "a"]], ["send", "y", [1, "a"]], ["send", "z", [1, "a"]]],
        [["send", "x", [1, "b"]], ["send", "y", [0, "b"]]],
    )
    history.send(2, ("w", [1, "c"])).send(2, ("w", [0, "d"]), ("z", [0, "d"]))
    counts = history.counts(ww_edges=True)
    assert {name for name in counts if name.startswith("G0")} == {"G0", "G0-process"}


def test_poll_before_its_send_is_a_realtime_cycle():
    counts = History().poll(0, {"x": [[0, "a"]]}).send(1, ("x", [0, "a"])).counts()
    assert counts == {"G1c-realtime": 1, "log-nonlinearizable": 1}


def test_poll_before_the_own_send_is_a_process_cycle():
    counts = History().poll(0, {"x": [[0, "a"]]}).send(0, ("x", [0, "a"])).counts()
    assert counts == {"G1c-process": 1, "G1c-realtime": 1, "log-nonlinearizable": 1}


def test_process_edge_may_skip_other_operations():
    history = History().poll(0, {"x": [[0, "a"]]}).poll(0, {}).poll(0, {}).send(0, ("x", [0, "a"]))
    verdict = history.check()
    assert verdict.examples["G1c-process"][0].operations == (6, 0)
    assert reasons(verdict, "G1c-process") == ["wr", "process"]


def test_writes_against_real_time_order():
    history = History().send(0, ("x", [1, "a"])).send(1, ("x", [0, "b"])).poll(2, {"x": [[0, "b"], [1, "a"]]})
    assert history.counts(ww_edges=True) == {"G0-realtime": 1, "log-nonlinearizable": 1}


def test_very_large_offsets_are_fast():
    far = 1 << 60
    history = History().send(0, ("x", [far, "a"])).poll(1, {"x": [[far, "a"]]})
    assert history.counts() == {}


def test_negative_offset_means_no_offset():
    history = History().send(0, ("x", [-1, "a"])).send(0, ("x", [-1, "b"])).poll(1, {"x": [[0, "a"], [1, "b"]]})
    assert history.counts() == {}


def test_numeric_key_equals_its_text():
    history = History().send(0, (3, [0, "a"])).poll(1, {"3": [[0, "a"]]})
    assert history.counts() == {}
    assert history.check().partitions == {3: Outcome.HOLDS}


def test_true_and_one_are_different_values():
    assert History().send(0, ("x", [0, 1])).poll(1, {"x": [[0, True]]}).counts()["inconsistent-offsets"] == 1
