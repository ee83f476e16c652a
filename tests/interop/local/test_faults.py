"""Three broker processes, an idempotent producer and a consumer group. No fault may lose, duplicate or reorder records.

The clients, their history and the measurements are those of `tautolog demo`. The checkers check the history.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections import Counter
from pathlib import Path

import pytest

from support.served import TIMEOUT_S, wait_for
from support.sizes import size
from support.wire.raw_client import RawClient
from tautolog.demo.run import PRODUCER, TOPIC, kill_the_leader, leader, run_with
from tautolog.local.load.clients import silence_client_log
from tautolog.local.proxy import Proxy
from tautolog.local.served import QUICK_GROUPS, Served
from tautolog.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic
from tautolog_checkers import check_history
from tautolog_checkers.guarantees import DAMAGE
from tautolog_checkers.history.jsonl import read_jsonl


@pytest.fixture
def brokers(tmp_path):
    """Three brokers, not started yet. The fixture ends all their processes, also paused ones."""
    silence_client_log()
    cluster = Served(tmp_path, QUICK_GROUPS | {"broker.session.timeout.ms": 2000}, brokers=3)
    yield cluster
    cluster.stop()
    for path in cluster.data.glob("*/pid"):
        process = Path("/proc") / path.read_text(encoding="ascii").strip()
        if (process / "cmdline").exists() and str(tmp_path).encode() in (process / "cmdline").read_bytes():
            os.kill(int(process.name), signal.SIGKILL)


class CountingProxy(Proxy):
    """Counts the uses of each link: one for each connection, and one for each cut."""

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.links = Counter()

    def _link(self, client_id, broker):
        self.links[client_id, broker] += 1
        return super()._link(client_id, broker)


def partitions(client):
    """The partitions of the topic, as one broker knows them."""
    return client.ask(3, 9, MetadataRequest([MetadataRequestTopic(name=TOPIC)])).topics[0].partitions


def pause_the_leader(brokers, recorder):
    """The paused leader loses its session, and then its partitions. When it continues, it still acts as the leader."""
    victim = leader(brokers.bootstrap)
    host, port = brokers.bootstrap.split(",")[victim % 3].split(":")  # the next broker: a paused one answers nothing
    recorder.event("nemesis", "info", "pause", f"broker-{victim}")
    brokers.send(signal.SIGSTOP, victim)
    try:
        with RawClient((host, int(port))) as client:
            wait_for(lambda: all(found.leader_id not in {victim, -1} for found in partitions(client)))
    finally:
        brokers.send(signal.SIGCONT, victim)
    recorder.event("nemesis", "info", "resume", f"broker-{victim}")
    return 0.0


def restart_each_in_turn(brokers, recorder):
    """SIGTERM: the leaders move first, then the process ends with exit code 0. The next one follows when all replicas are in sync."""
    log = brokers.folder / "broker.log"
    for number in (1, 2, 3):
        ended = f"broker {number} has exited (exit code 0)"
        recorder.event("nemesis", "info", "stop", f"broker-{number}")
        brokers.send(signal.SIGTERM, number)
        wait_for(lambda ended=ended: ended in log.read_text(encoding="utf-8"))
        brokers.restart(number)
        recorder.event("nemesis", "info", "restart", f"broker-{number}")
        host, port = brokers.bootstrap.split(",")[0].split(":")
        with RawClient((host, int(port))) as client:
            wait_for(lambda client=client: all(len(found.isr_nodes) == 3 for found in partitions(client)))
    return 0.0


def kill_all(brokers, recorder):
    """All brokers crash at the same time. The last and the first broker start together. The other one starts later."""
    recorder.event("nemesis", "info", "kill", "all brokers")
    for number in (1, 2, 3):
        brokers.kill(number)
    brokers.restart(3, 1)
    brokers.restart(2)
    recorder.event("nemesis", "info", "restart", "all brokers")
    return 0.0


def many_kills_and_pauses(brokers, recorder):
    """Rounds of kills and pauses."""
    for _ in range(size(1, 5)):
        for fault in (kill_the_leader, pause_the_leader, kill_all):
            fault(brokers, recorder)
    return 0.0


def assert_holds(measured):
    """The verdict of the checkers is 'holds', and no row of the demo's table shows an anomaly."""
    verdict = check_history(read_jsonl(measured.history))
    assert str(verdict.outcome) == "holds", verdict
    assert {
        row: sum(verdict.anomalies.get(name, 0) for name in names) for row, names in DAMAGE.items()
    } == dict.fromkeys(DAMAGE, 0)


@pytest.mark.parametrize("fault", size([kill_all], [kill_the_leader, pause_the_leader, kill_all]))
def test_no_record_is_lost(fault, brokers):
    measured = run_with(brokers, fault, lambda *_: None, orders=2400, rate=400)
    assert measured.acknowledged + measured.unknown == 2400
    assert measured.acknowledged > 1200
    assert_holds(measured)


def test_rolling_restart_fails_no_request(brokers):
    measured = run_with(brokers, restart_each_in_turn, lambda *_: None, orders=2400, rate=400)
    assert (measured.acknowledged, measured.unknown) == (2400, 0)
    assert_holds(measured)


def test_no_record_is_lost_if_the_producer_cannot_reach_the_leader(brokers):
    with CountingProxy(3, brokers.address_of) as proxy:

        def cut(brokers, recorder):
            unreachable = leader(brokers.bootstrap)
            recorder.event("nemesis", "info", "cut", f"producer from broker-{unreachable}")
            before = proxy.links[PRODUCER, unreachable]
            proxy.cut(PRODUCER, unreachable)
            wait_for(lambda: proxy.links[PRODUCER, unreachable] > before + 1)  # a request timed out, and is sent again
            proxy.heal()
            recorder.event("nemesis", "info", "heal", f"producer from broker-{unreachable}")
            return 0.0

        brokers.arguments = "--advertise", ",".join(proxy.addresses)
        measured = run_with(brokers, cut, lambda *_: None, orders=2400, rate=400)
    assert measured.acknowledged == 2400
    assert_holds(measured)


def test_no_record_is_lost_in_many_faults(brokers):
    measured = run_with(brokers, many_kills_and_pauses, lambda *_: None, orders=size(3000, 60_000), rate=size(150, 400))
    assert measured.acknowledged
    assert_holds(measured)


def test_cluster_command_shows_killed_brokers_as_down(brokers):
    brokers.start()
    command = [sys.executable, "-m", "tautolog", "cluster", "--bootstrap", brokers.bootstrap]

    def states():
        rows = subprocess.run(
            command, capture_output=True, text=True, timeout=TIMEOUT_S, check=True
        ).stdout.splitlines()
        return [row.split("\t")[3] for row in rows]

    brokers.kill(1)
    wait_for(lambda: states() in (["down", "controller", "up"], ["down", "up", "controller"]))
    brokers.kill(2)
    wait_for(lambda: states() == ["down", "down", "up"])  # one of three controllers cannot be active
