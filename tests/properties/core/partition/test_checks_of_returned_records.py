"""The operator `records` of `swarm` accepts deleted records only if an ISR below its minimum has deleted them."""

from random import Random

import pytest

from support.clusters.cluster_world import RandomStream
from support.clusters.scripted_cluster import ScriptedCluster
from support.draws import Draws
from tautolog.campaign.swarm.operators.model_based import Change, Subject
from tautolog.campaign.swarm.operators.records import Log, Records
from tautolog.protocol.records.record import Record, build
from tautolog.sim import requests
from tautolog.sim.guarantees import CheckFailed

pytestmark = pytest.mark.slow

RECORDS = tuple(Record(offset, 1_000_000, None, b"%d" % offset, []) for offset in range(3))


@pytest.mark.quick
def test_only_the_deletion_that_the_absent_replica_has_missed_may_be_undone(monkeypatch):
    monkeypatch.setattr("support.draws.note", lambda _text: None)
    cluster = ScriptedCluster(Draws(Random(0)), 2, {"min.insync.replicas": 2})
    cluster.start()
    cluster.create("kept", [[1, 2]])
    operator = Records(cluster.under_test, RandomStream(Random(0)))
    subject = Subject("kept", [Log()], topic_id=cluster.image.topics["kept"].topic_id)
    operator.subjects.append(subject)

    def change(body, start):
        cluster.play(operator.make(1, subject, Change(body, Log(start, RECORDS[start:])), in_earnest=True))
        assert subject.states == [Log(start, RECORDS[start:])]

    change(requests.produce("kept", build(RECORDS), topic_id=subject.topic_id), 0)
    change(requests.delete_records("kept", 1), 1)
    cluster.processes[2].stop()
    assert cluster.run(30_000, lambda: cluster.leading("kept").isr == [1])
    change(requests.delete_records("kept", 2), 2)
    cluster.processes[1].stop()
    cluster.processes[2].start()
    assert cluster.run(60_000, lambda: cluster.processes[2].ready and cluster.leading("kept"))
    assert cluster.leading("kept").log_start_offset == 1
    cluster.play(operator.audit())

    monkeypatch.setattr(operator, "_returnable", {})
    with pytest.raises(CheckFailed, match=r"kept is Log\(start=1"):
        cluster.play(operator.audit())
