"""The model of `Cluster` finds each broken guarantee, and allows what Kafka may do."""

from collections import Counter

import pytest

from tautolog.testing.stateful.contents import content_of
from tautolog.testing.stateful.model import Model
from tautolog.testing.stateful.model.faults import CLOCK_ERROR_MS, KnownSettings
from tautolog.testing.stateful.model.groups import Owner
from tautolog.testing.stateful.results import NumberedRecord

PLACE = "t", 0
SIMULATED = KnownSettings(brokers=3, syncs_always=True, offsets_retention_ms=60_000)


class Story:
    """What the clients of one partition tell a model."""

    def __init__(self, settings=None):
        self.now_ms = 0
        self.model = Model(lambda: self.now_ms, settings=settings)
        self.sent = {}

    def send(self, number, offset=None, *, key="k", status=None, transaction=None, producer=1):
        self.sent[number] = self.model.records.send(
            NumberedRecord(*PLACE, key, number, None), content_of(number, key), producer, transaction
        )
        if offset is not None or status:
            self.model.records.sent(self.sent[number], status or "ok", offset)

    def poll(self, number, offset, position=0, key="k"):
        self.model.records.polled(NumberedRecord(*PLACE, key, number, offset), content_of(number, key), position)

    def last_read(self, *numbers, end=100):
        records = [NumberedRecord(*PLACE, "k", number, None) for number in numbers]
        self.model.records.read(self.model.records.seen_records(["t"]), records, {PLACE: end})
        self.model.records.last_read(records, 0)

    def commit(self, offset, status="ok", *, again=False):
        self.model.groups.committed(
            self.model.groups.commit(Owner("member", "g", PLACE, 1, 0, 0), offset), status, may_arrive_again=again
        )

    def fetch(self, offset):
        self.model.groups.fetched_offset("g", PLACE, offset, self.model.moment())

    def found(self):
        """The first finding of each kind about each record."""
        self.model.records.check_gaps(["t"])
        self.model.records.topics["t"].partitions[0].gaps.clear()
        names = list({(found.name, found.number or found.text): found.name for found in self.model.violations}.values())
        self.model.violations.clear()
        return names


@pytest.fixture
def story():
    return Story()


def test_only_a_record_that_a_client_has_seen_must_survive(story):
    story.send(1, status="unknown")
    story.send(2, status="unknown")
    story.last_read()
    assert story.found() == []
    story.poll(2, 0)
    story.send(3, 1)
    story.last_read()
    assert story.found() == ["lost-record"] * 2


def test_offsets_and_records_belong_together(story):
    story.send(1, 0)
    story.poll(1, 1, position=1)
    assert story.found() == ["moved-record"]
    story.send(2, 0, producer=2)
    assert story.found() == ["moved-record"]


def test_partition_grows_at_its_end_in_the_order_of_each_producer(story):
    story.send(1, 5)
    story.send(2, 4, producer=2)
    assert story.found() == ["reordered-record"]
    for number, producer in ((3, 1), (4, 1), (5, 2)):
        story.send(number, producer=producer)
    story.model.records.sent(story.sent[5], "ok", 6)
    story.model.records.sent(story.sent[3], "ok", 8)
    assert story.found() == []
    story.model.records.sent(story.sent[4], "ok", 7)
    assert story.found() == ["reordered-record"]


def test_consumer_skips_and_repeats_nothing(story):
    story.send(1, 0)
    story.send(2, 1)
    story.poll(2, 1)
    assert story.found() == ["skipped-record"]
    story.poll(1, 0, position=2)
    assert story.found() == ["skipped-record"]


def test_consumer_gets_no_record_that_was_refused_or_never_sent(story):
    story.send(1, status="refused")
    story.poll(1, 0)
    story.poll(9, 1, position=1)
    story.send(2)
    story.poll(2, 2, position=2)
    story.model.records.sent(story.sent[2], "refused", None)
    assert story.found() == ["forbidden-record"] * 3


@pytest.mark.parametrize("aborted", [False, True])
def test_consumer_gets_no_record_of_an_open_or_aborted_transaction(story, aborted):
    transaction = story.model.transactions.begin("id")
    story.send(1, 0, transaction=transaction)
    if aborted:
        story.model.transactions.end(transaction, commit=False)
    story.last_read()
    assert story.found() == []
    story.poll(1, 0)
    assert story.found() == ["forbidden-record"]


def test_one_visible_record_decides_a_transaction_without_a_result(story):
    transaction = story.model.transactions.begin("id")
    story.send(1, 0, transaction=transaction)
    story.send(2, 1, transaction=transaction)
    story.model.transactions.end(transaction, commit=True)
    story.poll(1, 0)
    story.last_read(1)
    assert story.found() == ["lost-record", "torn-transaction"]
    story.model.transactions.ended(transaction, "refused")
    assert story.found() == ["torn-transaction"]


@pytest.mark.parametrize(("commits_first", "found"), [(True, []), (False, ["torn-transaction"])])
def test_replaced_producer_cannot_commit(story, commits_first, found):
    transaction = story.model.transactions.begin("id")
    story.send(1, 0, transaction=transaction)
    story.model.transactions.belongs_to(transaction, story.model.transactions.initialised("id"))
    earlier = story.model.transactions.ownerships("id")
    if commits_first:
        story.model.transactions.end(transaction, commit=True)
    story.model.transactions.fenced(earlier)
    story.model.transactions.end(transaction, commit=True)
    story.model.transactions.ended(transaction, "ok")
    assert story.found() == found


def test_retention_removes_only_old_records_at_the_beginning(story):
    story.model.records.configure("t", {"retention.ms": str(2 * CLOCK_ERROR_MS)})
    story.send(1, 0)
    story.send(2, 1)
    story.model.records.begins_at(PLACE, 1)
    assert story.found() == ["lost-record"]
    story.now_ms = CLOCK_ERROR_MS
    story.model.records.begins_at(PLACE, 1)
    assert story.found() == []
    story.poll(2, 1)
    assert story.found() == ["skipped-record"]


def test_compaction_keeps_the_last_record_of_each_key_that_is_not_aborted(story):
    story.model.records.configure("t", {"cleanup.policy": "compact"})
    story.send(1, 0)
    story.send(2, 1)
    transaction = story.model.transactions.begin("id")
    story.send(3, 2, transaction=transaction)
    story.model.transactions.end(transaction, commit=False)
    story.send(4, 3, key="other")
    story.last_read(2, 4)
    assert story.found() == []
    story.last_read(4)
    assert story.found() == ["lost-record"]


def test_new_topic_has_its_own_records_and_none_of_the_deleted_one(story):
    story.send(1, 0)
    story.model.records.delete("t")
    story.send(2, 0)
    story.last_read(1)
    assert story.found() == []
    story.model.records.created("t", story.model.records.acknowledged_records("t"))
    story.send(3, 0)
    story.last_read(1)
    assert story.found() == ["lost-record", "forbidden-record"]


def test_record_of_a_deleted_topic_replaces_none_of_the_new_one(story):
    story.model.records.configure("t", {"cleanup.policy": "compact"})
    story.send(1, 5)
    story.model.records.delete("t")
    story.model.records.created("t", story.model.records.acknowledged_records("t"))
    story.send(2, 0)
    story.last_read()
    assert story.found() == ["lost-record"]


def test_retention_does_not_lower_the_end_of_a_partition(story):
    story.model.records.configure("t", {"retention.ms": "1"})
    story.send(1, 0)
    story.last_read(end=1)
    assert story.found() == []
    story.last_read(end=0)
    assert story.found() == ["lost-record", "wrong-offset"]


def test_group_gets_its_last_commit_or_one_that_may_arrive_late(story):
    story.fetch(None)
    story.commit(1, "unknown")
    story.commit(2, again=True)
    story.commit(3)
    story.commit(4)
    story.commit(5, "refused")
    for offset in (1, 2, 4):
        story.fetch(offset)
    assert story.found() == []
    for offset in (None, 3, 5):
        story.fetch(offset)
    assert story.found() == ["lost-commit"] * 3


def test_deleted_key_must_not_come_back_when_its_tombstone_expires(story):
    story.model.records.configure("t", {"cleanup.policy": "compact", "delete.retention.ms": "1000"})
    story.send(1, 0)
    story.send(2, 1)
    story.sent[2].content = content_of(2, "k", tombstone=True)
    story.last_read()
    assert story.found() == []
    story.last_read(1)
    assert story.found() == ["lost-record"]


@pytest.mark.parametrize(
    ("kind", "epoch", "strays", "excused"),
    [("commit", 0, None, [1]), ("abort", 0, None, []), ("commit", 1, None, []), ("commit", 0, Counter(), [])],
    ids=["one transaction", "other outcome", "other epoch", "never arrived"],
)
def test_request_without_a_response_excuses_only_what_it_can_have_done(story, kind, epoch, strays, excused):
    sender = story.model.transactions.begin("id")
    sender.epoch, sender.unanswered = (7, 0), [kind]
    for number in (1, 2):
        transaction = story.model.transactions.begin("id")
        transaction.epoch, transaction.strays = (7, epoch), strays
        story.send(number, number, transaction=transaction)
        story.model.transactions.end(transaction, commit=False)
        story.poll(number, number, position=number)
    blame = story.model.blame()
    assert [violation.number for violation in blame.of_protocol] == excused
    assert len(blame.of_brokers) == 2 - len(excused)


def test_only_a_case_that_a_check_compares_counts_as_its_work(story):
    def tested():
        return {name for name, _ in story.model.violations.work}

    story.send(1, status="unknown")
    story.fetch(None)
    assert not tested()
    story.send(2, 0)
    assert tested() == {"reordered-record"}
    story.last_read(2)
    story.commit(1)
    story.fetch(1)
    assert tested() == {"reordered-record", "lost-record", "wrong-offset", "lost-commit"}


@pytest.mark.parametrize(
    ("config", "second_key", "reason"),
    [
        ({"retention.ms": "604800000"}, "k", None),
        ({"retention.ms": "1000"}, "k", "retention may have removed records"),
        ({"cleanup.policy": "compact"}, "other", None),
        ({"cleanup.policy": "compact"}, "k", "compaction may have removed records"),
    ],
)
def test_topic_is_incomplete_only_if_its_config_can_have_removed_a_record(story, config, second_key, reason):
    story.model.records.configure("t", config)
    story.send(1, 0)
    story.send(2, 1, key=second_key)
    assert story.model.incomplete_topics().get("t") == reason


@pytest.mark.parametrize(
    ("settings", "fault", "excused"),
    [
        (SIMULATED, "kill", [0]),
        (SIMULATED, "cut-off", [0]),
        (SIMULATED, "power-off", [0]),
        (SIMULATED, "isolate", [0, 3]),
        (SIMULATED, "clock-ahead", [0]),
        (SIMULATED._replace(brokers=1), "pause", [0]),
        (SIMULATED._replace(syncs_always=False), "power-off", [0, 1, 3]),
        (None, "kill", [0, 1, 3]),
    ],
)
def test_fault_excuses_only_the_positions_that_it_can_put_out_of_range(settings, fault, excused):
    story = Story(settings)
    story.send(1, 0)
    story.send(2, 1)
    story.model.records.deletes_below(PLACE, 1)
    story.model.faults.began(fault)
    story.send(3, 2)
    for position in (0, 1, 3):
        story.model.records.out_of_range(PLACE, position, story.model.moment())
        assert story.found() == ([] if position in excused else ["wrong-offset"])


@pytest.mark.parametrize(
    ("fault", "end", "found"), [("kill", 0, ["lost-record"]), ("pause", 0, []), ("pause", 1, ["lost-record"])]
)
def test_read_during_a_fault_may_miss_only_what_a_deposed_leader_lacks(fault, end, found):
    story = Story(SIMULATED)
    story.send(1, 0)
    story.model.faults.began(fault)
    story.model.records.read_during_faults([story.sent[1]], [], {PLACE: end}, story.model.moment())
    assert story.found() == found


@pytest.mark.parametrize(("absent_ms", "found"), [(59_000, ["lost-commit"]), (60_000, [])])
def test_offset_may_expire_only_after_its_group_was_empty_for_the_retention(absent_ms, found):
    story = Story(SIMULATED)
    story.commit(1)
    for story.now_ms in (50_000, 50_000 + absent_ms):
        story.model.groups.session_renewed("g", 1, story.now_ms, 6000)
    story.fetch(None)
    assert story.found() == found
    story.commit(2)
    story.fetch(None)
    assert story.found() == ["lost-commit"]


@pytest.mark.parametrize(("age_ms", "found"), [(59_000, ["lost-commit"]), (60_000, [])])
def test_no_fault_lets_an_offset_expire_that_is_younger_than_the_retention(age_ms, found):
    story = Story(SIMULATED)
    story.model.faults.began("pause")
    story.now_ms = 100_000
    story.commit(1)
    story.now_ms += age_ms
    story.fetch(None)
    assert story.found() == found


@pytest.mark.parametrize(
    ("faults", "now_ms", "expires"),
    [
        ({"clock-behind": 1000, "clock-ahead": 2000}, 62_000, False),  # before the commit
        ({"clock-behind": 10_000}, 19_000, False),
        ({"clock-behind": 10_000}, 20_000, True),  # the commit may have an old timestamp
        ({"clock-behind": 30_000}, 39_000, False),
        ({"clock-ahead": 15_000}, 69_000, False),  # the offset has looked 55 s old
        ({"clock-ahead": 20_000}, 21_000, True),
        ({"clock-behind": 11_000, "clock-ahead": 12_000}, 13_000, True),
        ({"clock-ahead": 11_000, "clock-behind": 12_000}, 13_000, False),
    ],
)
def test_fault_of_a_clock_excuses_only_the_expiry_that_it_can_cause(faults, now_ms, expires):
    """The commit and a record are from 10 s, the retention is 60 s, and each fault lasts 10 ms."""
    story = Story(SIMULATED)
    story.model.records.configure("t", {"retention.ms": "60000"})
    for event, at_ms in sorted({"": 10_000, **faults}.items(), key=lambda item: item[1]):
        story.now_ms = at_ms
        if event:
            story.model.faults.began(event, 1)
            story.now_ms += 10
            story.model.faults.ended(1)
        else:
            story.commit(1)
            story.send(1, 0)
    story.now_ms = now_ms
    story.fetch(None)
    assert story.found() == ([] if expires else ["lost-commit"])
    assert story.model.records.may_have_expired(story.sent[1]) == expires


@pytest.mark.parametrize(("topics", "found"), [(["t", "other"], ["lost-commit"]), (["other"], [])])
def test_offset_of_a_living_group_may_expire_only_without_a_subscription(topics, found):
    story = Story(SIMULATED)
    story.commit(1)
    story.model.groups.joins("g", "classic", topics)
    for story.now_ms in (30_000, 60_000):
        story.model.groups.session_renewed("g", 1, story.now_ms, 6000)
    story.fetch(None)
    assert story.found() == found


@pytest.mark.parametrize(("position", "found"), [(0, []), (1, ["wrong-offset"]), (2, ["wrong-offset"])])
def test_retention_excuses_only_the_positions_that_it_can_have_passed(position, found):
    story = Story(SIMULATED)
    story.model.records.configure("t", {"retention.ms": "1000"})
    story.send(1, 0)
    story.now_ms = 2000
    story.send(2, 1)
    story.model.records.out_of_range(PLACE, position, story.model.moment())
    assert story.found() == found
