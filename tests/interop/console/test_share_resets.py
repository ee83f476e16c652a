"""The reset of a share group repeats no more than its preview has shown."""

import contextlib

import pytest

from support.served import wait_for
from support.wire.raw_client import RawClient
from tautolog.client import positions
from tautolog.client.admin import groups
from tautolog.client.cluster import Cluster
from tautolog.client.errors import Failed
from tautolog.client.link import connect
from tautolog.console import changes


def test_reset_is_refused_after_more_finished_records_but_not_after_new_ones(serve, monkeypatch):
    from confluent_kafka import AcknowledgeType, ShareConsumer

    settings = {f"{name}.num.partitions": 1 for name in ("offsets.topic", "share.coordinator.state.topic")}
    broker = serve(settings)
    cluster = Cluster(broker.bootstrap, {})
    config = {"bootstrap.servers": broker.bootstrap, "group.id": "jobs", "share.acknowledgement.mode": "explicit"}

    def progress():
        with contextlib.suppress(Failed), connect(cluster) as link:
            return [(row["committed"], row["lag"]) for row in groups.describe(link, "jobs")["partitions"]]

    def finish_all_but_the_first(*, is_new):
        with contextlib.closing(ShareConsumer(config)) as member:
            member.subscribe(["jobs"])
            if is_new:  # a new group starts at the end
                wait_for(lambda: not member.poll(0.2) and progress() == [(0, 0)])
                client.produce("jobs", [b"job"] * 4)
            for message in wait_for(lambda: member.poll(0.2)):
                member.acknowledge(message, AcknowledgeType.ACCEPT if message.offset() else AcknowledgeType.RELEASE)
            member.commit_sync()
        wait_for(lambda: progress() == [(0, 1)])

    def reset(to, **more):
        return changes.reset_group(cluster, {"visitor": "", "group": "jobs", "topic": "jobs", "to": to, **more})

    def bounds_after_a_new_record(*arguments):
        client.produce("jobs", [b"job"])
        return available_bounds(*arguments)

    available_bounds = positions.available_bounds
    with RawClient(broker.address) as client:
        client.create("jobs")
        finish_all_but_the_first(is_new=True)
        preview = reset("earliest", dry_run=True)
        assert "up to 3 finished records" in preview["warning"]
        client.produce("jobs", [b"job"] * 2)
        finish_all_but_the_first(is_new=False)
        with pytest.raises(Failed, match="finished more records of jobs:0 since the preview"):
            reset("earliest", previewed=preview["offsets"])
        assert progress() == [(0, 1)]

        preview = reset("latest", dry_run=True)
        with monkeypatch.context() as patch:
            patch.setattr(positions, "available_bounds", bounds_after_a_new_record)
            done = reset("latest", previewed=preview["offsets"])
    assert (preview["warning"], done["warning"], progress()) == (None, None, [(6, 1)])
