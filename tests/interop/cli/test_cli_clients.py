"""The commands topic, produce, consume, group and features with a running broker: output and errors."""

import json
import os
import signal
import socket
import socketserver
import subprocess
import sys
import threading
from contextlib import ExitStack, suppress

import pytest
from click.testing import CliRunner

from support.groups.streams_members import StreamsMember, word_count
from support.served import TIMEOUT_S, wait_for
from support.wire.raw_client import RawClient
from tautolog.cli.main import tautolog
from tautolog.client.cluster import Cluster
from tautolog.client.connection import receive
from tautolog.protocol.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest
from tautolog.protocol.messages.find_coordinator import FindCoordinatorRequest
from tautolog.protocol.messages.share_group_heartbeat import ShareGroupHeartbeatRequest

SECOND_2000 = 946_684_800_000


class Shell:
    """Runs a command against the broker, in this process."""

    def __init__(self, bootstrap):
        self.bootstrap = bootstrap
        self.runner = CliRunner(env={"TAUTOLOG_BOOTSTRAP": bootstrap})

    def __call__(self, *args, stdin=b""):
        """Exit code, standard output, standard error."""
        result = self.runner.invoke(tautolog, [str(arg) for arg in args], input=stdin)
        assert result.exception is None or isinstance(result.exception, SystemExit), result.exception
        return result.exit_code, result.stdout, result.stderr

    def ok(self, *args, stdin=b""):
        code, out, err = self(*args, stdin=stdin)
        assert (code, err) == (0, ""), out + err
        return out

    def fails(self, *args, stdin=b"", code=1):
        found, out, err = self(*args, stdin=stdin)
        assert found == code, out + err
        assert err.startswith("tautolog: ")
        assert err.count("\n") == 1
        return err.removeprefix("tautolog: ").rstrip("\n")


@pytest.fixture(scope="module")
def shell(broker):
    return Shell(broker.bootstrap)


@pytest.fixture
def orders(shell, tmp_path):
    """A topic with two partitions. The first one has three records, the second one two."""
    name = f"orders-{tmp_path.name}"  # unique, also if the test runs again
    shell.ok("topic", "create", name, "--partitions", 2, "--config", "retention.ms=-1")  # the records are from 2000
    lines = [
        {"key": f"k{n}", "value": f"v{n}", "partition": n % 2, "timestamp": SECOND_2000 + n, "headers": {"n": str(n)}}
        for n in range(5)
    ]
    out = shell.ok("produce", name, "--json", stdin="\n".join(map(json.dumps, lines)))
    assert out == f"produced 5 records to {name}\n"
    return name


class TestTopic:
    def test_create_describe_alter_and_delete_a_topic(self, shell):
        out = shell.ok("topic", "create", "t-life", "--partitions", 3, "--config", "retention.ms=60000")
        assert out == "created topic t-life with 3 partitions, replication factor 1\n"
        assert "t-life\t3\t1\tno\n" in shell.ok("topic", "list")
        assert "t-life\tretention.ms\t60000\tDYNAMIC_TOPIC_CONFIG\n" in shell.ok(
            "topic", "describe", "t-life", "--configs"
        )
        out = shell.ok("topic", "alter", "t-life", "--partitions", 4, "--config", "segment.ms=5000")
        assert out == "altered topic t-life: segment.ms=5000, 4 partitions\n"
        out = shell.ok("topic", "alter", "t-life", "--delete-config", "retention.ms")
        assert out == "altered topic t-life: retention.ms removed\n"
        (document,) = json.loads(shell.ok("topic", "describe", "t-life", "--json"))
        own = {k: e["value"] for k, e in document["configs"].items() if e["source"] == "DYNAMIC_TOPIC_CONFIG"}
        assert own == {"segment.ms": "5000"}
        assert [partition["partition"] for partition in document["partitions"]] == [0, 1, 2, 3]
        assert shell.ok("topic", "delete", "t-life") == "deleted topic t-life\n"
        assert "t-life" not in shell.ok("topic", "list")

    def test_json_of_create_and_list(self, shell):
        made = json.loads(shell.ok("topic", "create", "t-json", "--json"))
        assert made == {"topic": "t-json", "id": made["id"], "partitions": 1, "replication_factor": 1}
        entry = {"topic": "t-json", "partitions": 1, "replication_factor": 1, "internal": False}
        assert entry in json.loads(shell.ok("topic", "list", "--json"))

    def test_describe_shows_offsets(self, shell, orders):
        lines = [line.split("\t") for line in shell.ok("topic", "describe", orders).splitlines()]
        assert [(line[1], line[7], line[8]) for line in lines] == [("0", "0", "3"), ("1", "0", "2")]

    def test_refused_topic_commands_print_one_sentence(self, shell):
        shell.ok("topic", "create", "t-twice")
        where = shell.bootstrap
        assert shell.fails("topic", "create", "t-twice") == f"topic t-twice already exists on {where}"
        assert shell.fails("topic", "describe", "t-none") == f"topic t-none does not exist on {where}"
        assert shell.fails("topic", "delete", "t-none") == f"topic t-none does not exist on {where}"
        assert shell.fails("topic", "alter", "t-none", "--config", "a=b") == f"topic t-none does not exist on {where}"
        assert "(INVALID_TOPIC_EXCEPTION)" in shell.fails("topic", "create", "t none")
        assert "(INVALID_CONFIG)" in shell.fails("topic", "create", "t-bad", "--config", "no.such.config=1")
        assert "(INVALID_CONFIG)" in shell.fails("topic", "alter", "t-twice", "--config", "retention.ms=soon")
        assert "(INVALID_PARTITIONS)" in shell.fails("topic", "alter", "t-twice", "--partitions", 1)

    def test_wrong_usage_gives_exit_code_64(self, shell):
        assert "nothing to alter" in shell.fails("topic", "alter", "t-any", code=64)
        assert "write NAME=VALUE" in shell.fails("topic", "create", "t-any", "--config", "retention", code=64)
        assert "has no config with this name" in shell.fails("topic", "list", "-X", "no.such=1", code=64)
        assert "write HOST:PORT" in shell.fails("topic", "list", "--bootstrap", "host:port", code=64)


class TestProduce:
    @pytest.mark.parametrize("acks", ["all", "1", "0"])
    def test_lines_with_keys_and_headers(self, shell, acks):
        name = f"p-lines-{acks}"
        shell.ok("topic", "create", name)
        options = ["--key-separator", "::", "--header", "a=1", "--header", "b=2", "--acks", acks]
        shell.ok("produce", name, *options, stdin="k1::v::1\n::empty key\nk2::\n")
        out = ""
        while len(out.splitlines()) < 3:  # with acks=0, the producer does not know when the broker has the records
            out = shell.ok("consume", name, "-f", r"%k|%s|%h|%K|%S\n")
        assert out == "k1|v::1|a=1,b=2|2|4\n|empty key|a=1,b=2|0|9\nk2||a=1,b=2|2|0\n"

    @pytest.mark.parametrize("codec", ["none", "gzip", "snappy", "lz4", "zstd"])
    def test_compression(self, shell, codec):
        if codec == "zstd":
            pytest.importorskip("zstandard", reason="zstandard is not installed")
        shell.ok("topic", "create", f"p-{codec}")
        shell.ok("produce", f"p-{codec}", "--compression", codec, stdin="one\ntwo\n")
        assert shell.ok("consume", f"p-{codec}") == "one\ntwo\n"

    def test_json_output_of_consume_is_input_of_produce(self, shell):
        for name in ("p-there", "p-back"):
            shell.ok("topic", "create", name, "--config", "retention.ms=-1")
        lines = [
            {"key": None, "value": "täxt"},
            {"key": {"base64": "/wA="}, "value": None},
            {"value": {"id": 1}, "headers": [["a", "1"], ["a", "2"]], "timestamp": "2000-01-01T00:00:00Z"},
        ]
        shell.ok("produce", "p-there", "--json", stdin="\n".join(map(json.dumps, lines)))
        first = shell.ok("consume", "p-there", "--json")
        shell.ok("produce", "p-back", "--json", stdin=first)
        assert shell.ok("consume", "p-back", "--json") == first.replace("p-there", "p-back")
        last = json.loads(first.splitlines()[-1])
        assert (last["value"], last["headers"], last["timestamp"]) == (
            '{"id":1}',
            [["a", "1"], ["a", "2"]],
            SECOND_2000,
        )

    def test_refused_records_give_an_error_with_their_line(self, shell, orders):
        assert shell.fails("produce", orders, "--key-separator", ":", stdin="a:1\nb\n", code=64) == (
            f"line 2: the key separator ':' is missing; written to {orders} before that: 1 record, the last from line 1"
        )
        assert "line 1 is not JSON" in shell.fails("produce", orders, "--json", stdin="{", code=64)
        assert "has no partition 7: its partitions are 0 to 1" in shell.fails(
            "produce", orders, "--partition", 7, stdin="x\n"
        )
        assert "(INVALID_TOPIC_EXCEPTION)" in shell.fails("produce", "no such", stdin="x\n")

    def test_limit_of_the_topic_decides_about_a_large_line(self, shell):
        lines = b"before\n" + b"x" * 2_000_000 + b"\nafter\n"
        shell.ok("topic", "create", "p-large", "--config", "max.message.bytes=3000000")
        assert shell.ok("produce", "p-large", stdin=lines) == "produced 3 records to p-large\n"
        shell.ok("topic", "create", "p-small", "--partitions", 3)
        assert "above max.message.bytes of topic p-small" in shell.fails("produce", "p-small", stdin=lines)
        assert shell.ok("consume", "p-small") == "before\n"

    def test_batches_shrink_to_the_limit_of_the_topic(self, shell):
        lines = "".join(f"{number:050}\n" for number in range(200))
        shell.ok("topic", "create", "p-tiny", "--config", "max.message.bytes=1000")
        shell.ok("produce", "p-tiny", stdin=lines)
        assert shell.ok("consume", "p-tiny") == lines

    def test_partition_option_wins_over_the_field(self, shell, orders):
        shell.ok("topic", "create", "p-one", "--config", "retention.ms=-1")
        shell.ok("produce", "p-one", "--json", "--partition", 0, stdin=shell.ok("consume", orders, "--json"))
        assert shell.ok("consume", "p-one", "-f", "%p") == "00000"

    def test_output_of_jq_is_read_or_explained(self, shell):
        shell.ok("topic", "create", "p-jq")
        records = [{"key": "a", "value": {"id": [1]}}, {"value": "two"}]
        shell.ok("produce", "p-jq", "--json", stdin="".join(json.dumps(record, indent=2) + "\n" for record in records))
        assert shell.ok("consume", "p-jq") == '{"id":[1]}\ntwo\n'
        assert "jq -c '.[]'" in shell.fails("produce", "p-jq", "--json", stdin=json.dumps(records, indent=2), code=64)

    def test_creation_of_the_topic_is_reported(self, shell):
        said = "created topic p-new with 1 partition\n"
        assert shell("produce", "p-new", stdin="x\n") == (0, "produced 1 record to p-new\n", said)
        shell.ok("produce", "p-new", stdin="x\n")

    def test_neither_a_client_library_nor_asyncio_is_loaded(self, shell):
        """They cost most of the time of a small input, and kafka-python computes checksums in Python."""
        command = [sys.executable, "-X", "importtime", "-m", "tautolog", "produce", "p-lean", "-X", "linger.ms=1"]
        done = subprocess.run([*command, "--bootstrap", shell.bootstrap], input=b"x", capture_output=True, check=True)
        imported = {line.rpartition(b"|")[2].strip() for line in done.stderr.splitlines()}
        assert imported & {b"kafka", b"aiokafka", b"asyncio", b"google_crc32c"} == {b"google_crc32c"}

    def test_full_disk_is_named_as_a_possible_reason(self, kafka):
        shell = Shell(kafka.bootstrap)
        shell.ok("topic", "create", "p-full")
        kafka.fill_disk()
        settings = ("enable.idempotence=false", "delivery.timeout.ms=1000", "request.timeout.ms=500")
        text = shell.fails("produce", "p-full", *(f"-X{setting}" for setting in settings), stdin="x\n")
        assert "did not acknowledge a record in time. Perhaps the disk of a broker is full" in text


class TestConsume:
    @pytest.mark.parametrize(
        ("begin", "expected"),
        [
            ("earliest", "0:0 0:1 0:2 1:0 1:1"),
            ("latest", ""),
            ("1", "0:1 0:2 1:1"),
            ("99", ""),
            ("-1", "0:2 1:1"),
            ("2000-01-01T00:00:00.003Z", "0:2 1:1"),
            ("2000-01-01T01:00:00.003+01:00", "0:2 1:1"),
            (f"@{SECOND_2000 + 1}", "0:1 0:2 1:0 1:1"),
            ("2100-01-01", ""),
        ],
    )
    def test_start_position(self, shell, orders, begin, expected):
        out = shell.ok("consume", orders, "--from", begin, "-f", "%p:%o ")
        assert sorted(out.split()) == expected.split()

    def test_prints_one_value_a_line_by_default(self, shell, orders):
        assert sorted(shell.ok("consume", orders).splitlines()) == ["v0", "v1", "v2", "v3", "v4"]

    def test_limits_by_count_and_partition(self, shell, orders):
        assert len(shell.ok("consume", orders, "-c", 4).splitlines()) == 4
        assert shell.ok("consume", orders, "--partition", 1) == "v1\nv3\n"
        assert shell.ok("consume", orders, "--partition", 1, "--max", 1) == "v1\n"

    def test_group_continues_at_its_committed_offset(self, shell, orders):
        group = f"g-{orders}"
        first = shell.ok("consume", orders, "--group", group, "-c", 2).splitlines()
        second = shell.ok("consume", orders, "--group", group).splitlines()
        assert sorted(first + second) == ["v0", "v1", "v2", "v3", "v4"]
        assert shell.ok("consume", orders, "--group", group) == ""
        shell.ok("produce", orders, "--partition", 1, stdin="more\n")
        assert shell.ok("consume", orders, "--group", group, "--from", "earliest") == "more\n"

    def test_new_group_begins_at_the_given_position(self, shell, orders):
        out = shell.ok("consume", orders, "--group", f"g2-{orders}", "--from", "-1", "-f", "%p:%o ")
        assert sorted(out.split()) == ["0:2", "1:1"]

    def test_invalid_topics_positions_and_formats_are_refused(self, shell, orders):
        assert shell.fails("consume", "c-none") == f"topic c-none does not exist on {shell.bootstrap}"
        assert "has no partition 5: its partitions are 0 to 1" in shell.fails("consume", orders, "--partition", 5)
        assert "expected earliest, latest" in shell.fails("consume", orders, "--from", "soon", code=64)
        assert "-f: %z is unknown" in shell.fails("consume", orders, "-f", "%z", code=64)
        assert "give one" in shell.fails("consume", orders, "-f", "%s", "--json", code=64)


class TestGroup:
    def test_list_describe_reset_delete(self, shell, orders):
        group = f"g-{orders}"
        shell.ok("consume", orders, "--group", group, "--partition", 0)
        assert f"{group}\tEmpty\t" in shell.ok("group", "list")
        described = f"{group}\t{orders}\t0\t3\t3\t0\t-\n{group}\t{orders}\t1\t-\t2\t2\t-\n"
        assert shell.ok("group", "describe", group) == described
        dry = shell.ok("group", "reset", group, "--topic", orders, "--to", "earliest", "--dry-run")
        assert dry == f"{orders}\t0\t3\t0\n{orders}\t1\t-\t0\n"
        assert shell.ok("group", "describe", group) == described
        assert shell.ok("group", "reset", group, "--topic", f"{orders}:0", "--to", 1) == f"{orders}\t0\t3\t1\n"
        (document,) = json.loads(shell.ok("group", "describe", group, "--json"))
        partition, _ = document["partitions"]
        assert (document["state"], partition["committed"], partition["lag"]) == ("Empty", 1, 2)
        assert shell.ok("consume", orders, "--group", group, "--partition", 0) == "v2\nv4\n"
        assert shell.ok("group", "delete", group) == f"deleted group {group}\n"
        assert shell.fails("group", "describe", group) == f"group {group} does not exist on {shell.bootstrap}"

    @pytest.mark.parametrize(
        ("target", "after"),
        [
            ("latest", [3, 2]),
            ("99", [3, 2]),
            ("-1", [2, 1]),
            ("2000-01-01T00:00:00.003", [2, 1]),
            ("2100-01-01", [3, 2]),
        ],
    )
    def test_reset_to(self, shell, orders, target, after):
        out = shell.ok("group", "reset", f"new-{orders}", "--topic", orders, "--to", target, "--json")
        assert [entry["after"] for entry in json.loads(out)["offsets"]] == after

    def test_invalid_groups_and_topics_are_refused(self, shell, orders):
        assert shell.fails("group", "delete", "g-none") == f"group g-none does not exist on {shell.bootstrap}"
        where = f"topic c-none does not exist on {shell.bootstrap}"
        assert shell.fails("group", "reset", "g", "--topic", "c-none", "--to", "latest") == where
        assert "is not TOPIC or" in shell.fails("group", "reset", "g", "--topic", f"{orders}:x", "--to", "0", code=64)


def start(shell, *args):
    command = [sys.executable, "-m", "tautolog", *map(str, args), "--bootstrap", shell.bootstrap]
    return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, stdin=subprocess.DEVNULL)


class TestProcesses:
    def test_consume_follow_is_a_group_member_until_it_is_stopped(self, shell, orders):
        group = f"g-{orders}"
        consumer = start(shell, "consume", orders, "--follow", "--group", group)
        try:
            assert sorted(consumer.stdout.readline() for _ in range(5)) == [b"v%d\n" % n for n in range(5)]
            text = shell.fails("group", "reset", group, "--topic", orders, "--to", "earliest")
            assert "has 1 active member" in text
            assert shell.fails("group", "delete", group) == f"group {group} still has members on {shell.bootstrap}"
            (line,) = shell.ok("group", "describe", group, "--members").splitlines()
            assert line.endswith(f"\ttautolog\t/127.0.0.1\t{orders}:0,{orders}:1")
            shell.ok("produce", orders, stdin="later\n")
            assert consumer.stdout.readline() == b"later\n"
        finally:
            consumer.send_signal(signal.SIGTERM)
            _, err = consumer.communicate(timeout=TIMEOUT_S)
        assert (consumer.returncode, err) == (0, b"")
        assert (
            shell.ok("group", "delete", group) == f"deleted group {group}\n"
        )  # the member has left, so its session need not expire

    def test_closed_output_pipe_is_not_an_error(self, shell, orders):
        shell.ok("produce", orders, stdin="x" * 100_000 + "\n" + "y" * 100_000 + "\n")
        with start(shell, "consume", orders) as reader:
            assert reader.stdout.read(1)
            reader.stdout.close()
            assert reader.stderr.read() == b""
        assert reader.returncode == 0

    def test_unreachable_and_silent_addresses_are_reported(self, shell):
        with socket.socket() as free:
            free.bind(("127.0.0.1", 0))
            address = f"127.0.0.1:{free.getsockname()[1]}"
            assert f"{address}: connection refused" in shell.fails("topic", "list", "--bootstrap", address)
            free.listen()
            text = shell.fails("topic", "list", "--bootstrap", address)
            assert text.startswith(f"{address} accepts connections")

    def test_address_that_hangs_does_not_stop_a_command(self, shell, orders):
        with ExitStack() as stack:
            hanging = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(4)]
            addresses = [f"127.0.0.1:{listener.getsockname()[1]}" for listener in hanging]
            everyone = ",".join([*addresses, shell.bootstrap, addresses[0]])
            assert orders in shell.ok("topic", "list", "--bootstrap", everyone)

    @pytest.mark.parametrize("answers", [0, 1], ids=["at once", "after ApiVersions"])
    def test_address_that_closes_each_connection_does_not_stop_a_command(self, shell, orders, answers):
        """A broker does so while it stops, and a proxy while its broker is away."""

        def frame(connection):
            size = receive(connection, 4)
            return size + receive(connection, int.from_bytes(size))

        class Closing(socketserver.BaseRequestHandler):
            def handle(self):
                with suppress(OSError), socket.create_connection(shell.bootstrap.split(":")) as broker:
                    for _ in range(answers):
                        broker.sendall(frame(self.request))
                        self.request.sendall(frame(broker))
                    frame(self.request)

        threads = set(threading.enumerate())
        with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Closing) as server, ExitStack() as stack:
            threading.Thread(target=server.serve_forever).start()
            stack.callback(server.shutdown)
            both = f"127.0.0.1:{server.server_address[1]},{shell.bootstrap}"
            assert orders in shell.ok("topic", "list", "--bootstrap", both)
            assert shell("produce", orders, "--bootstrap", both, stdin=b"late\n")[0] == 0
            assert shell.ok("consume", orders, "--bootstrap", both).splitlines().count("late") == 1
            with Cluster(both, {}).consumer() as consumer:
                assert orders in consumer.topics()
        assert wait_for(lambda: set(threading.enumerate()) <= threads)

    def test_wrong_usage_of_the_program_gives_exit_code_64(self, shell):
        process = start(shell, "topic", "create")
        _, err = process.communicate(timeout=TIMEOUT_S)
        assert process.returncode == 64
        assert b"Missing argument 'NAME'" in err

    def test_terminal_output_has_tables(self, shell, orders):
        main, other = os.openpty()
        command = [sys.executable, "-m", "tautolog", "topic", "describe", orders, "--bootstrap", shell.bootstrap]
        environment = {**os.environ, "NO_COLOR": "1", "TERM": "xterm", "COLUMNS": "120"}
        process = subprocess.Popen(command, stdout=other, env=environment)
        os.close(other)
        text = b""
        try:
            while chunk := os.read(main, 4096):
                text += chunk
        except OSError:  # the other side is closed
            pass
        assert process.wait(TIMEOUT_S) == 0
        assert b"leader epoch" in text
        assert b"retention.ms=-1" in text
        os.close(main)


@pytest.fixture(scope="module")
def own_broker(serve_session):
    """A broker whose features the tests may change."""
    settings = {
        "offsets.topic.num.partitions": "1",
        "share.coordinator.state.topic.num.partitions": "1",
        "group.streams.initial.rebalance.delay.ms": "0",
    }
    return serve_session(
        settings=settings | {f"group.{kind}.assignment.interval.ms": "0" for kind in ("share", "streams")}
    )


@pytest.mark.parametrize("kind", ["consumer", "share", "streams"])
def test_group_of_each_type_is_listed_described_reset_and_deleted(own_broker, kind):
    shell = Shell(own_broker.bootstrap)
    key, joining = {
        "consumer": (68, ConsumerGroupHeartbeatRequest(kind, "a", 0, None, None, 30000, [kind], topic_partitions=[])),
        "share": (76, ShareGroupHeartbeatRequest(kind, "a", 0, None, [kind])),
        "streams": (88, StreamsMember(None, kind, "a", word_count(kind)).request()),
    }[kind]

    def described():
        return json.loads(shell.ok("group", "describe", kind, "--json"))[0]

    with RawClient(own_broker.address) as client:
        client.create(kind)
        client.produce(kind, [b"x"] * 5)
        client.ask(10, 3, FindCoordinatorRequest(kind))
        wait_for(
            lambda: (
                not client.ask(key, 1, joining).error_code and f"{kind}:0" in described()["members"][0]["partitions"]
            )
        )
        assert dict.fromkeys(["group", "type", "protocol"], kind) | {"state": "Stable"} in json.loads(
            shell.ok("group", "list", "--json")
        )
        assert "still has members" in shell.fails("group", "delete", kind)
        client.ask(key, 1, type(joining)(kind, "a", -1))
    shell.ok("group", "reset", kind, "--topic", kind, "--to", 2)
    assert [(part["committed"], part["lag"]) for part in described()["partitions"]] == [(2, 3)]
    shell.ok("group", "delete", kind)
    assert "does not exist" in shell.fails("group", "describe", kind)


def test_feature_is_switched_off_and_on(own_broker):
    shell, joining = Shell(own_broker.bootstrap), StreamsMember(None, "g", "a", word_count("t")).request()
    assert "add --downgrade" in shell.fails("features", "streams.version=0", code=64)
    assert "is not a level" in shell.fails("features", "streams.version=on", code=64)
    assert "levels 0 to 1" in shell.fails("features", "streams.version=2")
    shell.ok("features", "streams.version=0", "--downgrade")
    with RawClient(own_broker.address) as client:
        hint = client.ask(88, 1, joining).error_message
    shell.ok(*hint.partition("tautolog ")[2].split())
    assert "streams.version\t1\t0\t1" in shell.ok("features")
