"""The checks of the loads with a real broker, and a run in which rows fail."""

import signal
import sys
import time

import pytest
from benchmarks import __main__ as command
from benchmarks.brokers import everyday, librdkafka, loads, neighbours, results, servers, slow_disk, topics
from benchmarks.brokers.rows import rows

from tautolog.experiments.systems.harness import Meter, without_preparation


@pytest.fixture(scope="module")
def brokers(tmp_path_factory):
    made = servers.Ours(tmp_path_factory.mktemp("brokers"), 1, "always", servers.working_tree())
    made.start()
    yield made
    made.stop()


def test_the_check_notices_a_missing_record_and_other_values(brokers, monkeypatch):
    monkeypatch.setattr(topics, "LAG_S", 0)
    with topics.new_topic(brokers, 3) as topic:
        with librdkafka.Producer(brokers.bootstrap, topic.name, 100, {}, keyed=True) as producer:
            producer.run(1500, 5000)
        topic.check(1500, librdkafka.values(100))
        with pytest.raises(OSError, match="1501 records were sent, but 1500 arrived"):
            topic.check(1501, librdkafka.values(100))
        with pytest.raises(OSError, match="does not have the records that were sent"):
            topic.check(1500, librdkafka.values(99))


def test_a_pause_of_the_producer_counts_for_each_record_that_it_delays(brokers, monkeypatch):
    send = librdkafka.Producer.send

    def send_late(producer, count):
        if producer.sent == 1:
            time.sleep(0.3)
        send(producer, count)

    monkeypatch.setattr(librdkafka.Producer, "send", send_late)
    with loads.delay(100, 1000)(brokers) as turn:
        assert turn(0.1, Meter(brokers)).figures["p50, ms"] >= 200


def test_the_everyday_load_has_its_figures_and_fails_if_the_last_group_gets_a_record_twice(brokers, monkeypatch):
    monkeypatch.setattr(everyday, "PRODUCERS", 2)
    monkeypatch.setattr(everyday, "GROUPS", 2)
    check, checked = everyday.check, []

    def check_and_repeat(received, count):
        checked.append(len(received))
        check([*received[:-1], received[0]] if len(checked) == 4 else received, count)

    monkeypatch.setattr(everyday, "check", check_and_repeat)
    (row,), meter = [row for row in rows() if row.name == "everyday"], Meter(brokers)
    with row.load(brokers) as turn:
        sample = meter.sample(turn(0.02, meter))
        assert all(sample.figure(name) > 0 for name in row.figures)
        with pytest.raises(OSError, match="a group did not get each record once"):
            turn(0.02, meter)
    assert checked == [10] * 4


def test_the_load_with_slow_neighbours_has_its_figures(brokers, monkeypatch):
    monkeypatch.setattr(neighbours, "PRODUCERS", 3)
    monkeypatch.setattr(neighbours, "CONSUMERS", 2)
    (row,), meter = [row for row in rows() if row.name == "slow-neighbours"], Meter(brokers)
    with row.load(brokers) as turn:
        sample = meter.sample(turn(0.02, meter))
    assert all(sample.figure(name) > 0 for name in row.figures)


def test_the_slow_disk_delays_each_sync_of_a_transaction(brokers, monkeypatch):
    monkeypatch.setattr(slow_disk, "PARTITIONS", 2)
    monkeypatch.setattr(slow_disk, "INTERVAL_S", 0.01)
    (row,) = (row for row in rows() if row.name == "slow-transaction")
    with brokers.variant(row.fsync, tls=False, can_slow=True) as slow, row.load(slow) as turn:
        assert turn(0.01, Meter(slow)).figures["mean, ms"] >= 30


def test_slow_disk_delays_each_record_of_a_default_broker(brokers):
    (row,) = (row for row in rows() if row.name == "slow-latency")
    with brokers.variant(row.fsync, tls=False, can_slow=True) as slow, row.load(slow) as turn:
        assert turn(0.01, Meter(slow)).figures["p50, µs"] >= 10_000


def test_a_run_survives_a_dead_broker_and_measures_the_missing_row_later(tmp_path, monkeypatch):
    @without_preparation
    def kill(brokers, seconds, meter):
        brokers.end(1, signal.SIGKILL)
        brokers.connect("gone")

    def run(first, *more):
        monkeypatch.setattr(command, "rows", lambda scale=1: [first, second])
        arguments = ["--alone", "--quick", "--seconds", "0.01", "--json", str(saved), *more]
        monkeypatch.setattr(sys, "argv", ["benchmarks", *arguments])
        return command.main(), results.load(saved)

    monkeypatch.setattr("os.sync", lambda: None)
    monkeypatch.setattr("signal.signal", lambda *_: None)
    saved, (first, second, *_) = tmp_path / "results.json", rows()
    code, found = run(first._replace(load=kill))
    assert (code, found[first.name].complete, found[second.name].complete) == (1, False, True)
    code, again = run(first, "--missing")
    assert (code, again[first.name].complete, again[second.name]) == (0, True, found[second.name])
