"""The held messages, the errors and the dependencies of `assert_survives` find the usual bugs, and blame no correct program."""

from __future__ import annotations

import itertools
import re
import socket
import socketserver
import sys
import threading
import time
from pathlib import Path

import pytest

from support.application_histories import same_verdict_from_the_file  # noqa: F401  # a fixture for all tests
from support.command import command
from support.served import wait_for
from support.servers import redis_server
from tautolog.local.ports import free_port
from tautolog.testing.application.check import Lost, NotRecovered, Unfinished

SHIPPING = [sys.executable, "-P", str(Path(__file__).parents[2] / "support" / "services" / "shipping_program.py")]
TIMER = ("enable.auto.commit=true", "auto.commit.interval.ms=1500")
SHORT = {"timeout": 6}
"""After an error, a missing result gets the whole timeout."""
IDLE = """if True:
    import os, confluent_kafka
    kafka = {"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"], "reconnect.backoff.max.ms": 200}
    consumer = confluent_kafka.Consumer(kafka | {"group.id": "refunds"})
    consumer.subscribe(["refunds"])
    print("waits for refunds", flush=True)
    while True:
        consumer.poll(1)
"""


@pytest.fixture
def shipping(kafka, tmp_path):
    """Run a mode of the program under faults."""

    def survive(*arguments, results=None, dependencies=None, allow="duplicates", seeds=1, **options):
        for topic in ("orders", "parcels", "dead"):
            kafka.topic(topic, exact=True)
        program = kafka.run([*SHIPPING, *arguments], cwd=tmp_path, dependencies=dependencies)
        results = results or (lambda: kafka.records("parcels", "read_committed"))
        return program.assert_survives("orders", results, allow=allow, seeds=seeds, **options)

    return survive


@pytest.fixture
def redis(tmp_path):
    if redis_server.find() is None:
        pytest.skip(redis_server.MISSING)
    server = redis_server.RedisServer(tmp_path / "redis").start()
    with server.client() as client:
        yield {
            "dependencies": {"redis": f"127.0.0.1:{server.port}"},
            "results": lambda: client.lrange("parcels", 0, -1),
        }
    server.stop()


def test_produce_is_held_until_the_timer_commits(shipping):
    with pytest.raises(Lost, match=r"(?s)held by the network.*which is past it.*is killed before its produced records"):
        shipping("timer-unawaited", *TIMER, faults="kill", moments="before_produce")


def test_commit_after_a_flush_that_has_timed_out_is_a_loss(shipping):
    """The flush outlasts the 3 s of `refuse-produce`."""
    with pytest.raises(Lost, match=r"(?s)has its produces refused.*which is past it.*gets SIGTERM"):
        shipping("flush-times-out", faults="stop-during-outage", outage=6, dead_letters="none", **SHORT)


def test_kill_of_an_idle_consumer_is_named_without_a_doubt(kafka, tmp_path):
    for topic in ("orders", "parcels", "refunds"):
        kafka.topic(topic, partitions=1, exact=True)
    program = kafka.run({"shipping": [*SHIPPING, "forwards"], "refunds": [sys.executable, "-c", IDLE]}, cwd=tmp_path)
    shown = itertools.count()

    def results():
        """One more result comes each second, so that the test lasts until the idle consumer has been killed."""
        if program.output.count("waits for refunds") > 1:
            return kafka.records("parcels")
        time.sleep(1)
        return kafka.records("parcels")[: next(shown)]

    program.assert_survives("orders", results, faults="restart-broker", allow="duplicates", seeds=1, **SHORT)
    assert any(text.startswith("whether refunds #1 recovers") for text in program.not_tried), program.not_tried


def test_quick_handler_is_frozen_when_its_timer_commits(shipping, tmp_path):
    with pytest.raises(Lost, match=r"(?s)which is past it.*is killed just after a commit"):
        shipping("timer-quick", *TIMER, results=tmp_path / "parcels", faults="kill", moments="after_commit", seeds=7)


def test_record_that_only_a_file_has_leaves_no_verdict_with_the_default_faults(shipping, monkeypatch):
    """The file may be only a log. The test has the default faults, without the time for the kills."""
    monkeypatch.setattr("tautolog.testing.application.schedule._of_processes", lambda *_: [])
    with pytest.raises(Unfinished, match=r"(?s)no result after an error.*unless there are dead letters in \S+/dead\."):
        shipping("dead-file", exclude_faults="stop-during-outage", **SHORT)


def test_topic_that_is_seldom_written_gets_errors_of_its_own(shipping, kafka):
    def results():
        return sorted(kafka.records("parcels") + kafka.records("rare"), key=lambda record: int(record.value))

    with pytest.raises(Lost, match=r"(?s)record '\d*2' is lost.*tries to produce to rare, but"):
        shipping("drops-rare", results=results, faults="reject_produce", **SHORT)


def test_dead_letter_in_a_topic_leaves_no_verdict_until_the_topic_is_named(shipping, kafka):
    with pytest.raises(Unfinished, match=r"may be only a log of errors.*--dead-letters dead"):
        shipping("dead-topic", faults="reject_produce", **SHORT)
    kafka.programs[0].close()
    shipping("dead-topic", faults="reject_produce", dead_letters="dead", value="second-{n}")
    assert kafka.programs[1]._state().rejected_topics == ["dead"]


def test_program_that_leaves_its_group_after_an_error_fails_by_default(shipping, kafka):
    with pytest.raises(NotRecovered, match=r"(?s)hung after reject-produce.*rejected for good.*Usual fix"):
        shipping("gives-up", faults="reject_produce", timeout=8)
    [sentence] = kafka.programs[0].not_recovered
    assert sentence.startswith("the service hung after reject-produce at before_produce: the test had to kill")


def test_aborted_transaction_loses_its_record_unless_the_consumer_goes_back(shipping):
    with pytest.raises(Lost, match=r"(?s)must abort its transaction.*aborts its transaction.*which is past it"):
        shipping("transaction-goes-on", faults="abort_transaction", **SHORT)


def test_transaction_that_ends_its_program_survives_errors(shipping):
    assert len(shipping("transaction", faults=["abort_transaction", "reject_produce"], allow=())) == 2


def test_one_command_finds_the_key_before_the_work(redis, monkeypatch, tmp_path):
    options = ["--dependency", f"redis={redis['dependencies']['redis']}", "--results", "parcels"]
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "argv", ["", "test", "--topic", "orders", *options, "--", *SHIPPING, "redis-key-first"])
    code, text = command(*sys.argv[1:])
    assert code == 1, text
    story = "sends a request to redis.*is killed between its request 1 to redis and the response.*gets it again"
    assert re.search(story, text, re.DOTALL), text


@pytest.mark.parametrize(
    ("mode", "options", "story"),
    [
        ("redis-swallows", {"faults": "reset"}, "from its request 2 on.*connection is reset.*which is past it"),
        ("redis-unawaited", {"faults": "kill", "moments": "before_request"}, "held by the network.*which is past it"),
    ],
)
def test_request_that_never_reaches_the_dependency_loses_a_record(shipping, redis, mode, options, story):
    with pytest.raises(Lost, match=f"(?s){story}"):
        shipping(mode, **redis, **options, **SHORT)


def test_correct_program_survives_faults_at_each_request_of_a_record(shipping, redis):
    moments = ["before_request", "before_response"]
    struck = shipping("redis", **redis, faults=["kill", "reset"], moments=moments, allow=())
    assert struck == {(kind, moment): 2 for kind in ("kill", "reset") for moment in moments}


def test_comparison_reaches_the_requests_that_a_record_has_only_after_a_fault(shipping, redis):
    reset = "rm -f started; redis-cli -p $REDIS_PORT flushall"
    struck = shipping("redis-warms-up", **redis, compare=True, reset=reset, faults="kill", moments="before_response")
    assert struck["kill", "before_response"] >= 3


def test_dependency_that_the_program_does_not_use_is_named(shipping):
    with pytest.raises(Unfinished, match=r"nothing to the proxy of my-db.*MY_DB_ADDRESS"):
        shipping("crashes", dependencies={"my-db": f"127.0.0.1:{free_port()}"}, moments="before_response")


class Upper(socketserver.StreamRequestHandler):
    """Responds to each line, and to the end of the requests."""

    def handle(self):
        for line in self.rfile:
            self.server.lines.append(line)
            self.wfile.write(line.upper())
        self.wfile.write(b"end")


def test_armed_faults_strike_their_requests_one_after_the_other(kafka):
    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Upper) as server:
        server.lines, port = [], server.server_address[1]
        threading.Thread(target=server.serve_forever, args=[0.02]).start()
        try:
            environment = {"URL": f"db://localhost:{port}/{port}"}
            line = "echo {db} $URL $DB_PORT; sleep 600"
            program = kafka.run(line, env=environment, dependencies={"db": f"127.0.0.1:{port}"})
            wait_for(lambda: "db://" in program.output and program.output.endswith("\n"))
            address, url, proxy = program.output.split()[-3:]
            assert (address, url) == (f"127.0.0.1:{proxy}", f"db://127.0.0.1:{proxy}/{port}")

            def ask(text):
                with socket.create_connection(("127.0.0.1", int(proxy)), 30) as connection:
                    try:
                        connection.sendall(text)
                        connection.shutdown(socket.SHUT_WR)
                        return connection.makefile("rb").read()
                    except OSError:
                        return None

            faults = ["reset@before_request:db#2", "reset@before_response:db#1"]
            program._control("arm", "", faults, 0, 60)
            assert [ask(b"%c\n" % letter) for letter in b"abcd"] == [b"A\nend", None, None, b"D\nend"]
            assert server.lines == [b"a\n", b"c\n", b"d\n"]
            state = program._state()
            assert (state.struck, state.requests, state.armed) == (faults, {"db": 4}, 0)
        finally:
            server.shutdown()
