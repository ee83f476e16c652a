"""The five steps of an election by logs, for the replicas 1, 2 and 3.

A log is written as the epochs of its records, with a bar at its high watermark: "00|2".
"""

import pytest

from tautolog.core.metadata.doubts import DoubtfulElection, Doubts, LostReplica
from tautolog.core.metadata.image import PartitionImage
from tautolog.core.metadata.records import NO_LEADER
from tautolog.core.replication import elections_by_logs as by_logs
from tautolog.core.replication.elections import Roles, Rules
from tautolog.core.replication.elections_by_logs import SKIPPED_EPOCHS, Choice, Wait
from tautolog.protocol.messages.report_logs import ReportedEpoch, ReportedLog

EPOCH = 5


def partition(replicas=(1, 2, 3), *, isr=(), elr=(), last=(), adding=(), lost=(), **doubts):
    """A partition without a leader. `last` is its last leader, and `lost` are the replicas that have reported a loss."""
    doubts = Doubts([LostReplica(node, bytes(16)) for node in lost], **doubts)
    sets = {"elr": list(elr), "last_known_elr": list(last), "adding": list(adding)}
    return PartitionImage(list(replicas), list(isr), NO_LEADER, EPOCH, 7, **sets, doubts=doubts)


def rules(alive=(1, 2, 3), **options):
    return Rules(alive.__contains__, 2, **options)


def log(text, **fields):
    """A question mark is a record whose epoch the report no longer names, and a dash one whose epoch is guessed."""
    records = text.replace("|", "")
    named = dict.fromkeys(records.replace("?", ""))
    epochs = [ReportedEpoch(-1 if epoch == "-" else int(epoch), records.index(epoch)) for epoch in named]
    return ReportedLog(high_watermark=max(text.find("|"), 0), end_offset=len(records), epochs=epochs, **fields)


def logs(*texts):
    """The logs of the replicas from 1 on. None is for one that is away."""
    return {node: log(text) for node, text in enumerate(texts, 1) if text is not None}


@pytest.mark.parametrize(
    ("before", "text", "may_lead"),
    [
        pytest.param(partition(), "", True, id="the partition may be empty"),
        pytest.param(partition(lost=[1]), "", False, id="a new disk"),
        pytest.param(partition(lost=[1]), "0", True, id="a part of the log is left"),
        pytest.param(partition([1], lost=[1]), "0", False, id="a part of the only log is left"),
        pytest.param(partition(adding=[1]), "", False, id="a move has just added it"),
        pytest.param(partition(adding=[1], elr=[1]), "", True, id="a move has added it, and it has been in sync"),
    ],
)
def test_log_that_says_nothing_about_the_partition_is_no_candidate(before, text, may_lead):
    assert list(by_logs.candidates(before, rules(), logs(text))) == [1] * may_lead


@pytest.mark.parametrize(
    ("before", "has_run", "leader"),
    [
        pytest.param(partition(elr=[1]), True, 1, id="it is eligible and has run ever since"),
        pytest.param(partition(elr=[1]), False, None, id="it has restarted"),
        pytest.param(partition(elr=[2]), True, None, id="the others have gone on without it"),
        pytest.param(partition(elr=[1], disputed=True), True, None, id="its leader has lacked records"),
    ],
)
def test_replica_leads_at_once_only_if_it_cannot_have_lost_anything(before, has_run, leader):
    assert by_logs.proven(before, {1: log("0", was_in_sync=has_run)}) == leader


@pytest.mark.parametrize(
    ("before", "options", "wait"),
    [
        pytest.param(partition(elr=[1, 2]), {}, Wait.SHORT, id="1 is eligible"),
        pytest.param(partition(elr=[1]), {"alive": [1]}, Wait.SHORT, id="1 is eligible, and the others are fenced"),
        pytest.param(partition(crashed=[1]), {}, Wait.SHORT, id="only 1 was complete"),
        pytest.param(partition(crashed=[1], elr=[2]), {}, Wait.LONG, id="1 has crashed, and 2 is eligible"),
        pytest.param(partition(crashed=[1], last=[2]), {}, Wait.LONG, id="1 has crashed, and 2 was the last leader"),
        pytest.param(partition(crashed=[1, 2], disputed=True), {}, Wait.LONG, id="both have crashed after a dispute"),
        pytest.param(partition(isr=[2]), {}, Wait.FOR_EVER, id="1 was behind, and 2 shuts down"),
        pytest.param(partition(elr=[2], lost=[2]), {}, Wait.LONG, id="1 was behind, but 2 has lost its log"),
        pytest.param(partition(lost=[1]), {}, Wait.FOR_EVER, id="1 has lost records"),
        pytest.param(partition(elr=[2]), {"unclean": True}, Wait.SHORT, id="unclean, and 2 is alive"),
        pytest.param(
            partition(elr=[2]), {"unclean": True, "alive": [1]}, Wait.NOT_AT_ALL, id="unclean, and 2 is fenced"
        ),
        pytest.param(partition(elr=[1], disputed=True), {"alive": [1]}, Wait.NOT_AT_ALL, id="1 has disputed"),
    ],
)
def test_wait_if_only_replica_1_has_reported(before, options, wait):
    assert by_logs.wait(before, rules(**options), logs("0"), [1]) is wait


def test_election_waits_for_a_candidate_but_for_nothing_else_if_all_have_reported():
    assert by_logs.wait(partition(), rules(), {}, [1, 2, 3]) is Wait.FOR_EVER
    assert by_logs.wait(partition(lost=[1]), rules(), logs("0", "0", "0"), [1, 2, 3]) is Wait.NOT_AT_ALL


@pytest.mark.parametrize(
    ("before", "unclean", "candidates", "wait"),
    [
        pytest.param({"lost": [1]}, False, logs("0", "0"), Wait.FOR_EVER, id="the new replica has at most a part"),
        pytest.param({"lost": [1]}, True, logs("0", "0"), Wait.NOT_AT_ALL, id="the topic prefers that part"),
        pytest.param({"lost": [1]}, True, logs("0"), Wait.FOR_EVER, id="the new replica has nothing"),
        pytest.param({"lost": [1], "elr": [2]}, False, logs("0", "0"), Wait.NOT_AT_ALL, id="it has been in sync"),
        pytest.param({}, False, logs("0", "0"), Wait.NOT_AT_ALL, id="nothing is lost"),
    ],
)
def test_move_from_an_only_replica_does_not_hide_its_loss(before, unclean, candidates, wait):
    assert by_logs.wait(partition([1, 2], adding=[2], **before), rules(unclean=unclean), candidates, [1, 2]) is wait


@pytest.mark.parametrize(
    ("before", "candidates", "leader"),
    [
        pytest.param(partition(), logs("0", "00", "00"), 2, id="the first of the longest logs"),
        pytest.param(partition(elr=[2]), logs("00", "00"), 2, id="of equal logs, the eligible one"),
        pytest.param(partition(elr=[1]), logs("00", "000"), 2, id="the same records and more"),
        pytest.param(partition(elr=[2]), logs("02", "00"), 2, id="a newer epoch does not beat an eligible log"),
        pytest.param(partition(crashed=[2]), logs("02", "00"), 2, id="nor one that was complete before a crash"),
        pytest.param(partition(elr=[2], crashed=[1]), logs("02", "00"), 2, id="a crashed log does not, either"),
        pytest.param(partition(elr=[2], lost=[2]), logs("02", "00"), 1, id="a loss ends the eligibility"),
        pytest.param(partition(elr=[2]), logs("02|", "000"), 1, id="a known commit beats an eligible log"),
        pytest.param(partition(elr=[1]), logs("0|00", "02|"), 2, id="the newest commit counts"),
        pytest.param(
            partition(elr=[2], unclean=DoubtfulElection(2, 0, 1)),
            logs("000|", "02"),
            2,
            id="a commit that an unclean election has given up does not count",
        ),
        pytest.param(partition(elr=[1]), logs("00", "??22"), 2, id="records without an epoch count as equal"),
        pytest.param(partition(elr=[1]), logs("01|", "0-22"), 2, id="so do those with a guessed epoch"),
        pytest.param(partition(elr=[1]), logs("03|", "0-22"), 1, id="unless a later record is older"),
        pytest.param(partition(elr=[1]), logs("00|", "1-22"), 1, id="or an earlier record is newer"),
        pytest.param(partition(elr=[1]), logs("0112", "0--|2"), 1, id="a commit in a gap shows no log to be short"),
        pytest.param(partition(elr=[1]), logs("??|", "00|22"), 2, id="committed records count as the deleted ones"),
        pytest.param(partition(elr=[1]), logs("??|", "00|"), 2, id="and their copy beats the emptied log"),
        pytest.param(partition(elr=[2]), logs("0|00", "??|"), 2, id="uncommitted ones do not count"),
        pytest.param(partition(crashed=[2]), logs("0|0", "??|"), 2, id="a deposed leader only reaches an expired log"),
        pytest.param(partition(elr=[2]), logs("0|0", "??|"), 2, id="the same after a clean shutdown"),
        pytest.param(partition(crashed=[2]), logs("0|00", "?0|"), 1, id="a start epoch shows who continues the log"),
        pytest.param(partition(crashed=[2]), logs("0|00", "?1|"), 2, id="and who does not"),
        pytest.param(partition(elr=[2]), logs("???0|0", "01|"), 2, id="deleted records of an older epoch are others"),
        pytest.param(
            partition(elr=[2], unclean=DoubtfulElection(2, 0, 2)),
            {1: log("???1|", start_offset=4), 2: log("00|")},
            2,
            id="and so are those that an unclean election has given up",
        ),
        pytest.param(
            partition(crashed=[2], unclean=DoubtfulElection(3, 0, 2)),
            logs("0--1|", "00|"),
            2,
            id="also if their epochs are only guessed",
        ),
    ],
)
def test_most_complete_log_wins(before, candidates, leader):
    assert by_logs.choose(before, rules(), candidates).roles.leader == leader


def test_partition_gets_a_leader_although_no_log_has_a_reported_commit():
    beyond_its_end = ReportedLog(high_watermark=3, end_offset=2, epochs=[ReportedEpoch(0, 0)])
    assert by_logs.choose(partition(), rules(), {1: log("0"), 2: beyond_its_end}).roles.leader == 2


@pytest.mark.parametrize(
    ("before", "candidates", "unclean", "choice"),
    [
        pytest.param(
            partition(elr=[1, 2, 3]),
            logs("00|", "0"),
            True,
            Choice(Roles(1, [1], [3], recovering=False), [1], unclean=False),
            id="an eligible replica wins, so the absent one stays eligible, but not the short one",
        ),
        pytest.param(
            partition(elr=[3], crashed=[1]),
            logs("00", "0"),
            False,
            Choice(Roles(1, [1], [], recovering=True), [1], unclean=False),
            id="the winner may commit other records than the absent eligible replica has",
        ),
        pytest.param(
            partition(elr=[3]),
            logs("00"),
            True,
            Choice(Roles(1, [1], [], recovering=True), [], unclean=True),
            id="the topic allows a winner that was behind",
        ),
        pytest.param(
            partition(elr=[2]),
            logs("???|", "22"),
            False,
            Choice(Roles(1, [1], [2], recovering=True), [2], unclean=False),
            id="a commit of an unknown epoch says nothing against an eligible replica",
        ),
    ],
)
def test_result_of_an_election(before, candidates, unclean, choice):
    assert by_logs.choose(before, rules(unclean=unclean), candidates) == choice


@pytest.mark.parametrize(
    ("before", "alive", "roles"),
    [
        pytest.param(partition(elr=[1]), [], None, id="nobody is alive"),
        pytest.param(partition(elr=[1]), [2], Roles(2, [2], [], recovering=True), id="a replica that was behind"),
        pytest.param(partition(elr=[1, 2]), [1], Roles(1, [1], [2], recovering=False), id="an eligible replica"),
        pytest.param(partition(elr=[1, 2], lost=[1, 2]), [1], Roles(1, [1], [], recovering=True), id="new disks"),
    ],
)
def test_operator_elects_any_live_replica(before, alive, roles):
    choice = by_logs.choose_blindly(before, rules(alive, unclean=True, asked=True))
    assert choice == (roles and Choice(roles, [], unclean=True))


def remembered(before, reported):
    return by_logs.remembered(before, by_logs.choose(before, rules(), reported), reported)


@pytest.mark.parametrize(
    ("reported", "epoch"),
    [
        pytest.param(logs("0", "0", "0"), EPOCH + 1, id="the metadata has the newest epoch"),
        pytest.param(logs("0", "08", "0"), 9, id="the metadata is an older copy"),
        pytest.param(logs("0", "0"), EPOCH + SKIPPED_EPOCHS + 1, id="an absent replica may know newer ones"),
    ],
)
def test_winner_gets_an_epoch_that_no_leader_has_had(reported, epoch):
    assert remembered(partition(), reported).leader_epoch == epoch


def test_metadata_remembers_what_the_winner_may_have_lacked():
    assert remembered(partition(elr=[1]), logs("04", "0", "0")) == DoubtfulElection(
        EPOCH + 1, 4, 2, leaders_between=False, trusted=[1], seemed_complete=True, after_crash=False
    )
    assert remembered(partition(crashed=[1]), logs("03", "0", "0")) == DoubtfulElection(
        EPOCH + 1, 3, 2, leaders_between=True, trusted=[1], seemed_complete=True, after_crash=True
    )
