"""A data directory is copied while its broker runs, and later once more, without a deletion of old files."""

from functools import partial

import pytest

from support.clusters.sim_lab import Lab, kinds
from tautolog.sim import directories

SETTINGS = {"log.cleaner.backoff.ms": "100"}
TOPIC = {
    "cleanup.policy": "compact",
    "segment.ms": "200",
    "min.compaction.lag.ms": "3000",
    "min.cleanable.dirty.ratio": "0",
}


def write(lab, producer, numbers):
    for number in numbers:
        key = b"%d" % number
        producer.act(partial(producer.node.send, topic="orders", value=key, key=key, partition=0))
        lab.run(300)


@pytest.mark.slow
@pytest.mark.parametrize("stops", [True, False], ids=["stop", "kill"])
def test_consumer_gets_all_keys_and_health_names_the_stale_files(stops):
    with Lab(1, SETTINGS, TOPIC) as lab:
        (only,), producer = lab.brokers, lab.producer()
        write(lab, producer, range(5))
        (path,) = directories.files(only.machine, "orders*/log-checkpoint")
        only.disk.replace(path, directories.read(only.machine, path))  # the copy meets an unfinished replacement
        first_pass = only.disk.directory()
        write(lab, producer, range(5, 12))
        assert lab.until(lambda: len(directories.files(only.machine, "orders*/*.log")) <= 3)
        if stops:
            only.stop()
            assert lab.until(lambda: only.node is None)
        directories.add_missing(only.machine, first_pass)
        only.start()
        lab.run(5000)
        assert lab.read_all() == [b"%d" % number for number in range(12)]
        assert kinds(only) == {"unacknowledged-set-aside"}
