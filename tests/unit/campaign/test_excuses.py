"""The excuses of a blackout cover what the power cut has touched, and nothing beside it.

Few seeds have a late commit or a reset, so these tests give the rules the steps of such a run. The power fails at 100 ms and takes the
offsets 2 and 3 of `orders-0`. The leader of epoch 1 then fills the log up to offset 5.
"""

import json
from types import SimpleNamespace

import pytest

from tautolog.campaign.allowances import OF_REWINDS, LossAllowances
from tautolog.campaign.applications import COPIERS
from tautolog.campaign.blackouts import Blackouts
from tautolog.campaign.unchecked_offsets import UncheckedOffsets
from tautolog.core.groups.classic.group import ClassicGroup
from tautolog.core.groups.classic.records import group_value
from tautolog.core.groups.group import CommittedOffset
from tautolog.core.groups.records import group_key, offset_key, offset_value
from tautolog.core.metadata.names import OFFSETS_TOPIC
from tautolog.sim.choices import Seeded
from tautolog.sim.scheduler import MILLISECOND
from tautolog_checkers import check_history

ORDERS, AUDIT = ("orders", 0), ("audit", 0)
OFFSETS_LOG = SimpleNamespace(topic=OFFSETS_TOPIC)


def entry_of(key, value, **fields):
    batch = SimpleNamespace(is_control=False, is_transactional=False)
    return SimpleNamespace(batch=batch, records=[SimpleNamespace(key=key, value=value)], **fields)


class Blackout:
    """A run after its power cut. Each record's value is its offset, and each group's only member has the name of the group."""

    def __init__(self):
        self.events = []
        self.world = SimpleNamespace(now_ns=100 * MILLISECOND, choices=Seeded(0))
        self.shared = SimpleNamespace(
            recorder=self,
            topics={"orders": 1, "audit": 1},
            partitions=lambda: [ORDERS, AUDIT],
            read={ORDERS: {offset: offset for offset in range(6)}, AUDIT: {}},
            committed={},
            copies={},
            lost_ns={},
        )
        losses = SimpleNamespace(observers=[], took=lambda *_: True)
        broker = SimpleNamespace(disk=SimpleNamespace(losses=losses))
        participants = SimpleNamespace(
            shared=self.shared, world=self.world, brokers=[broker], clients=[], share_members=[]
        )
        self.offsets = UncheckedOffsets(None, self.world)
        self.checks = Blackouts(SimpleNamespace(rule=lambda _: self.offsets), participants, None)
        log = SimpleNamespace(topic="orders", partition=0, folder="orders-0@id")
        losses.observers[0]([SimpleNamespace(destroyed=True, folder=log.folder)])
        leader = SimpleNamespace(name="orders-0", log=log, committed=log, leader_epoch=1)
        self.checks.losing(leader, entry_of(None, b"99", base=2, end=4, place=(2, 0)))

    def note(self, process, f, value, kind="info", at_ms=0, **fields):
        event = {"index": len(self.events), "time": at_ms * MILLISECOND, "process": process, "type": kind}
        self.events.append({**event, "f": f, "value": value, **fields})

    def history(self):
        return "\n".join(map(json.dumps, self.events))

    def commit(self, group="billing", partition=ORDERS, offset=4, sent_ms=90, epoch=1, own_end=None):
        """The coordinator stores a commit at 200 ms. With `own_end`, it leads the partition."""
        self.note(group, "commit", {f"{partition[0]}-0": offset}, "invoke", sent_ms, group=group)
        self.world.now_ns = 200 * MILLISECOND
        image = SimpleNamespace(partition=lambda *_: SimpleNamespace(leader_epoch=epoch))
        replicas = {} if own_end is None else {partition: SimpleNamespace(leads=True, end=own_end)}
        node = SimpleNamespace(broker=SimpleNamespace(image=image), replicas=replicas)
        entry = entry_of(offset_key(group, *partition), offset_value(CommittedOffset(offset, -1, "", 0)))
        self.offsets.appending(SimpleNamespace(committed=OFFSETS_LOG, node=node), entry)

    def reset(self, group="billing", key="orders-0", at_ms=300):
        self.note(group, "subscribe", [key], "ok", group=group)
        self.note("cluster", "trouble", {"process": group, "key": key}, at_ms=at_ms)

    def failures(self):
        return [str(failure) for failure in self.checks.broken(None)]


@pytest.mark.parametrize(
    ("commit", "excused"),
    [
        pytest.param({}, {2, 3}, id="late"),
        pytest.param({"offset": 3}, {2}, id="within the loss"),
        pytest.param({"offset": 6}, {2, 3}, id="beyond the loss"),
        pytest.param({"own_end": 4}, {2, 3}, id="the log has grown again"),
        pytest.param({"own_end": 3}, set(), id="visibly beyond the end"),
        pytest.param({"sent_ms": 110}, set(), id="sent after the cut"),
        pytest.param({"epoch": 0}, set(), id="stored before the election"),
        pytest.param({"group": "shipping"}, set(), id="other group"),
        pytest.param({"partition": AUDIT}, set(), id="other partition"),
    ],
)
def test_late_commit_lets_its_group_skip_only_the_lost_offsets_below_it(commit, excused):
    run = Blackout()
    run.commit(**commit)
    run.note("billing", "committed", {"orders-0": 6}, "ok", 300, group="billing")
    assert {int(failure.split()[-1]) for failure in run.failures()} == set(range(6)) - excused


def test_late_commit_excuses_no_earlier_skip():
    run = Blackout()
    run.note("billing", "committed", {"orders-0": 4}, "ok", 150, group="billing")
    run.commit()
    assert len(run.failures()) == 4


@pytest.mark.parametrize("other", [{}, {"group": "shipping"}, {"key": "audit-0"}, {"at_ms": 150}], ids=str)
def test_reset_is_excused_only_after_an_unchecked_offset_of_its_group_and_partition(other):
    run = Blackout()
    run.commit()
    run.reset(**other)
    assert not run.failures()
    rewind = {"classes": OF_REWINDS, "group": "billing", "key": "orders-0", "offsets": [0, 3]}
    assert [event["value"] for event in run.events if event["f"] == "allow"] == ([] if other else [rewind])


@pytest.mark.parametrize(("offset", "copies", "holds"), [(0, 2, True), (0, 3, False), (4, 2, False)])
def test_reset_excuses_one_more_copy_of_the_records_below_its_offset(offset, copies, holds):
    run = Blackout()
    run.commit(COPIERS)
    run.reset(COPIERS)
    run.note(COPIERS, "poll", [["poll", {"orders-0": list(run.shared.read[ORDERS].items())}]], "ok")
    run.shared.committed[COPIERS, ORDERS] = 6
    sources = [*range(6), *[offset] * (copies - 1)]
    run.shared.copies = {value: ("orders-0", source) for value, source in enumerate(sources, 10)}
    run.shared.read[AUDIT] = dict(enumerate(run.shared.copies))
    assert [f"has {copies} committed copies" in failure for failure in run.failures()] == ([] if holds else [True])


def stored_group(generation):
    group = ClassicGroup("billing")
    group.generation = generation
    return entry_of(group_key("billing"), group_value(group))


@pytest.mark.parametrize(
    ("surviving", "excused"), [([1, 2], {3, 4}), ([4], {4}), ([], {1, 2, 3, 4})], ids=["earlier", "same", "none"]
)
def test_lost_generation_excuses_two_owners_in_no_surviving_one(surviving, excused):
    run = Blackout()
    run.note("cluster", "rules", "default,forbid=two-owners")
    leader = SimpleNamespace(committed=OFFSETS_LOG, entries=list(map(stored_group, surviving)))
    LossAllowances(None, run.shared).losing(leader, stored_group(4))
    for generation in range(1, 6):
        for member in (0, 1):
            for kind in ("invoke", "ok"):
                run.note(
                    member, "assigned", ["orders-0"], kind, group="billing", member=f"m{member}", generation=generation
                )
    found = check_history(run.events, model="kafka").examples["two-owners"]
    assert {int(anomaly.text.split()[-1]) for anomaly in found} == set(range(1, 6)) - excused
