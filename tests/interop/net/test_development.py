"""The options of `tautolog serve` that replace a container: --topic, --registry, --dev and --child."""

import json
import os
import re
import shlex
import shutil
import signal
import socket
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest
from click.testing import CliRunner

from support.command import command
from support.served import TIMEOUT_S, Program, is_alive, wait_for
from support.sizes import sweep
from tautolog.cli.main import tautolog
from tautolog.client.admin import topics
from tautolog.client.cluster import Cluster
from tautolog.client.config_files import read_settings
from tautolog.client.link import CHANGE_MS, connect
from tautolog.local.python import TAUTOLOG

CHILD = [*TAUTOLOG, "serve", "--child"]


@contextmanager
def child(*options, **variables):
    """Yield the line of JSON. After the block it also has the log."""
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, "text": True}
    with Program([*CHILD, *map(str, options)], env=os.environ | variables, **pipes) as process:
        line = json.loads(process.stdout.readline() or process.stderr.read())
        yield line
        process.terminate()
        rest, line["log"] = process.communicate()
        assert (process.returncode, rest) == (0, ""), line["log"]


def listed(line):
    with connect(Cluster(line["bootstrap"], {}), CHANGE_MS) as link:
        return {name: (partitions, replicas) for name, partitions, replicas, _ in topics.list_topics(link)}


def ask(line, path, method="GET", **body):
    with urlopen(Request(line["schema_registry"] + path, json.dumps(body).encode(), method=method)) as response:
        return json.load(response)


def refusal(*options, **variables):
    words = [*CHILD, *map(str, options)]
    done = subprocess.run(
        words, env=os.environ | variables, capture_output=True, text=True, timeout=TIMEOUT_S, check=False
    )
    assert (done.returncode, done.stdout) == (64, ""), done.stderr
    return done.stderr


def test_topics_and_schemas_are_there_when_ready_and_after_a_restart(tmp_path):
    data, file = tmp_path / "data", tmp_path / "ready"
    options = ["--data", data, "--registry", "127.0.0.1:0", "--ready-file", file]
    orders = "--topic=orders:3:retention.ms=1h"
    with child("--dev", orders, *options, KAFKA_CREATE_TOPICS="users:2:3:compact, plain") as line:
        assert json.loads(file.read_text()) == line
        assert listed(line) == {"orders": (3, 1), "users": (2, 1), "plain": (1, 1)}
        with connect(Cluster(line["bootstrap"], {}), CHANGE_MS) as link:
            assert topics.describe_topic(link, "orders")["configs"]["retention.ms"]["value"] == "3600000"
            assert topics.describe_topic(link, "users")["configs"]["cleanup.policy"]["value"] == "compact"
        ids = [ask(line, "/subjects/a/versions", "POST", schema=schema)["id"] for schema in ('"int"', '"long"')]
        ask(line, "/config/a", "PUT", compatibility="FULL")
    assert "group.initial.rebalance.delay.ms=0 and max.replication.factor=1 and fsync=interval" in line["log"]
    assert not file.exists()

    with child("--topic=orders:5", *options, KAFKA_CREATE_TOPICS="unread") as line:
        assert listed(line) == {"orders": (3, 1), "users": (2, 1), "plain": (1, 1)}
        assert [ask(line, f"/subjects/a/versions/{number}")["id"] for number in (1, 2)] == ids
        assert ask(line, "/config/a") == {"compatibilityLevel": "FULL"}
        (data / "schema-registry" / "schemas.new").mkdir()  # no change can be written now
        with pytest.raises(HTTPError, match="500") as failure:
            ask(line, "/subjects/b/versions", "POST", schema='"string"')
        failure.value.close()
        assert ask(line, "/subjects") == ["a"]
    assert "topic orders already exists" in line["log"]

    assert "topic more cannot be created: Unable to replicate" in refusal("--topic=more:1:3", *options)
    (data / "schema-registry" / "schemas.json").write_text("{")
    assert "schemas.json cannot be read" in refusal(*options)


LISTENERS = {"KAFKA_LISTENERS": "PLAINTEXT://127.0.0.1:0"}


@pytest.mark.parametrize("variables", [{}, {"KAFKA_DEFAULT_REPLICATION_FACTOR": "3"}])
def test_sole_container_gives_a_topic_of_its_variable_one_replica_and_its_configs(tmp_path, variables):
    variables = variables | LISTENERS | {"KAFKA_CREATE_TOPICS": "users:1:3:compact,orders:2"}
    with child("--from-env", "--data", tmp_path, **variables) as line:
        assert listed(line) == {"users": (1, 1), "orders": (2, 1)}
        with connect(Cluster(line["bootstrap"], {}), CHANGE_MS) as link:
            assert topics.describe_topic(link, "users")["configs"]["cleanup.policy"]["value"] == "compact"
    assert "topic users gets one replica and not 3" in line["log"]


@pytest.mark.parametrize(
    ("entries", "said"),
    [
        ("orders:2:1,a/b:1:1", "KAFKA_CREATE_TOPICS: topic a/b:1:1"),
        ("users:1:1:compacted", "KAFKA_CREATE_TOPICS: topic users:1:1:compacted"),
        ("a.b:1:3,a_b:1:3,tiered:1:1:remote.storage.enable=true", "topic tiered cannot be created"),
    ],
)
def test_container_does_not_start_without_a_topic_of_its_variable(tmp_path, entries, said):
    assert said in refusal("--from-env", "--data", tmp_path, **LISTENERS, KAFKA_CREATE_TOPICS=entries)


def run_at(line, *arguments, stdin=""):
    code, text = command(*arguments, "--bootstrap", line["bootstrap"], stdin=stdin)
    assert code == 0, text
    return text


@pytest.mark.parametrize("was_resumed", [False, True])
def test_advice_for_existing_topics_that_delete_what_their_entries_keep_loses_no_record(tmp_path, was_resumed):
    """After a recovery, the cluster has `log.removals.paused=false`, which overrides the configs of a start."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        listeners = {"KAFKA_LISTENERS": f"PLAINTEXT://127.0.0.1:{free.getsockname()[1]}"}
    options = ["--from-env", "--data", tmp_path]
    with child(*options, **listeners, KAFKA_CREATE_TOPICS="users,orders") as line:
        run_at(line, "produce", "users", stdin="tea")
        if was_resumed:
            run_at(line, "cluster", "config", "log.removals.paused=false")
    variables = listeners | {
        "KAFKA_CREATE_TOPICS": "users:1:1:retention.ms=-1,orders:1:1:compact",
        "KAFKA_LOG_RETENTION_MS": "1",
        "KAFKA_LOG_RETENTION_CHECK_INTERVAL_MS": "1",
    }
    said = refusal(*options, **variables)
    assert "topic users already exists without retention.ms=-1" in said
    assert "remove that config from the entry" in said
    assert "(as variables: KAFKA_LOG_REMOVALS_PAUSED=true)" in said
    commands = re.findall(r"run: tautolog (topic alter .*)", said)
    assert len(commands) == 2
    with child(*options, **variables, KAFKA_LOG_REMOVALS_PAUSED="true") as line:
        for advised in commands:
            assert advised.endswith(f" --bootstrap {line['bootstrap']}")
            assert command(*shlex.split(advised))[0] == 0
    with child(*options, **variables) as line:
        assert run_at(line, "consume", "users") == "tea\n"
    assert "paused" not in line["log"]


def test_retention_that_is_raised_only_in_an_entry_loses_no_record(tmp_path):
    with child("--data", tmp_path, "--topic=users:1:retention.ms=1") as line:
        run_at(line, "produce", "users", stdin="tea")
    options = ["--data", tmp_path, "--topic=users:1:retention.ms=-1", "--set=log.retention.check.interval.ms=1"]
    assert "topic users already exists without retention.ms=-1" in refusal(*options)
    with child(*options, "--set=log.removals.paused=true") as line:
        run_at(line, "topic", "alter", "users", "--config", "retention.ms=-1")
    with child(*options) as line:
        assert run_at(line, "consume", "users") == "tea\n"


def test_refused_start_removes_nothing_while_it_waits_for_other_brokers(tmp_path):
    with child("--brokers=1", "--data", tmp_path, "--topic=users") as line:
        run_at(line, "produce", "users", stdin="tea")
        run_at(line, "cluster", "config", "log.removals.paused=false")
    node = ["--config", tmp_path / "1" / "node.toml"]
    overdue = ["--set=log.retention.ms=1", "--set=log.retention.check.interval.ms=1"]
    voters = read_settings(node[1])["controller.quorum.voters"]
    with socket.create_server(("127.0.0.1", 0)) as absent:
        voters += f",2@127.0.0.1:{absent.getsockname()[1]}"
    waits = [f"--set=controller.quorum.voters={voters}", "--topic=new:1:1"]
    assert "topic users already exists" in refusal(*node, *overdue, *waits, "--topic=users:1:retention.ms=-1")
    with child(*node) as line:
        assert run_at(line, "consume", "users") == "tea\n"


@pytest.mark.parametrize(
    ("entry", "text"),
    [("users:1:3:retention.ms=-1", "already exists"), ("tiered:1:3:remote.storage.enable=true", "cannot be created")],
)
def test_cluster_stops_if_a_broker_is_refused_before_all_are_ready(tmp_path, entry, text):
    options = ["--brokers=3", "--data", tmp_path]
    with child(*options, "--topic=users:1:3"):
        pass
    said = refusal(*options, f"--topic={entry}")
    assert text in said
    assert "restart it with" not in said


@sweep(each=["mode"])
@pytest.mark.parametrize(
    ("options", "mode", "said"),
    [
        pytest.param(["--data={}"], "always", "", id="own data"),
        pytest.param(["--data={}", "--fsync-interval-ms=50"], "always", "no effect without --fsync", id="only a time"),
        pytest.param(["--data={}", "--dev"], "interval", "and fsync=interval", id="dev"),
        pytest.param(["--data={}", "--dev", "--fsync=always"], "always", "", id="dev with a mode"),
        pytest.param([], "interval", "temporary, so the broker runs with fsync=interval", id="temporary data"),
        pytest.param(["--set=fsync=never"], "never", "", id="temporary data with a mode"),
    ],
)
def test_only_dev_and_temporary_data_sync_at_intervals_and_say_so(tmp_path, options, mode, said):
    with child("--brokers=1", *(option.format(tmp_path) for option in options)) as line:
        assert read_settings(Path(line["data"], "1", "node.toml"))["fsync"] == mode
    assert said in line["log"]
    assert ("fsync=interval" in line["log"]) == (mode == "interval")


def test_no_client_connects_before_the_topics_exist():
    """It would create them by using them, with one partition."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        address = free.getsockname()

    def accepts():
        with socket.socket() as early:
            return early.connect_ex(address) == 0

    with Program([*CHILD, "--listen", f"127.0.0.1:{address[1]}", "--topic=many:300"], stdout=subprocess.PIPE) as broker:
        wait_for(accepts)
        assert listed({"bootstrap": f"127.0.0.1:{address[1]}"}) == {"many": (300, 1)}
        broker.terminate()


def test_cluster_spreads_its_topics_and_keeps_its_schemas_without_one_copy(tmp_path):
    options = ["--dev", "--brokers=2", "--data", tmp_path, "--registry", "127.0.0.1:0"]
    with child(*options, "--topic=wide:2:3", "--topic=single:2:1") as line:
        assert listed(line) == {"wide": (2, 2), "single": (2, 1)}
        with connect(Cluster(line["bootstrap"], {}), CHANGE_MS) as link:
            assert {row["leader"] for row in topics.describe_topic(link, "single")["partitions"]} == {1, 2}
        ask(line, "/subjects/a/versions", "POST", schema='"long"')
    shutil.rmtree(tmp_path / "1" / "schema-registry")
    with child(*options[1:]) as line:
        assert ask(line, "/subjects") == ["a"]
        assert (tmp_path / "1" / "schema-registry" / "schemas.json").exists()
        assert "max.replication.factor" not in (tmp_path / "1" / "node.toml").read_text()


@pytest.mark.parametrize("end", ["parent is killed", "pipe behind a launcher ends", "broker is killed"])
def test_child_leaves_nothing_behind(end):
    launcher = [sys.executable, "-c", "import subprocess, sys; subprocess.run(sys.argv[1:])"]
    stdin = subprocess.PIPE if "pipe" in end else subprocess.DEVNULL
    with Program([*launcher, *CHILD], stdin=stdin, stdout=subprocess.PIPE) as parent:
        line = json.loads(parent.stdout.readline())
        assert listed(line) == {}
        assert Path(line["data"]).is_dir()
        if "pipe" in end:
            parent.stdin.close()
        else:
            os.kill(parent.pid if "parent" in end else line["pid"], signal.SIGKILL)
        wait_for(lambda: not is_alive(line["pid"]) and not Path(line["data"]).parent.exists())


def test_child_ends_if_its_parent_has_ended_before_it_began():
    after_the_parent = 'while kill -0 $$ 2>/dev/null; do sleep 0.01; done; exec "$@"'
    script = ["sh", "-c", f"({after_the_parent}) &", "sh", *CHILD]
    with Program(script, stdout=subprocess.PIPE, start_new_session=True) as parent:
        parent.wait()
        line = json.loads(parent.stdout.readline())
        try:
            wait_for(lambda: not is_alive(line["pid"]))
        except AssertionError:
            os.kill(line["pid"], signal.SIGTERM)
            raise


@pytest.mark.parametrize(
    ("options", "text"),
    [
        (["--topic=a b"], "Topic name is invalid"),
        (["--topic=a:0"], "0 is not a number from 1"),
        (["--topic=a:many"], "write NAME:PARTITIONS"),
        (["--topic=a:1:retention=1"], "retention is not a topic config"),
        (["--topic=a:1:cleanup.policy=never"], "Invalid value never"),
        (["--topic=a:1:3", "--brokers=2"], "asks for 3 replicas"),
        (["--registry=http://registry:8081"], "--registry"),
        (
            ["--dev", "--set=node.id=1", "--set=process.roles=broker", "--set=controller.quorum.voters=2@127.0.0.1:1"],
            "--dev is for a single broker",
        ),
    ],
)
def test_wrong_option_is_refused_before_anything_is_written(options, text, tmp_path):
    result = CliRunner().invoke(tautolog, ["serve", "--data", str(tmp_path / "data"), *options])
    assert (result.exit_code, text in result.output, list(tmp_path.iterdir())) == (64, True, []), result.output


def test_brokers_of_a_killed_child_end_even_if_they_are_paused():
    with Program([*CHILD, "--brokers=2"], stdout=subprocess.PIPE) as cluster:
        data = Path(json.loads(cluster.stdout.readline())["data"])
        pids = [int((data / number / "pid").read_text()) for number in "12"]
        os.kill(pids[0], signal.SIGSTOP)
        cluster.kill()
    wait_for(lambda: not any(map(is_alive, pids)) and not data.exists())


def test_stray_files_stop_no_start_and_stay(tmp_path):
    strays = [tmp_path / ".gitkeep", tmp_path / ".DS_Store", tmp_path / ".fseventsd" / "log"]
    for file in (*strays, tmp_path / ".profile"):
        file.parent.mkdir(exist_ok=True)
        file.write_text("mine")
    assert ".profile" in refusal("--data", tmp_path)
    (tmp_path / ".profile").unlink()
    with child("--data", tmp_path, "--topic=orders") as line:
        run_at(line, "produce", "orders", stdin="tea")
    for path in list(tmp_path.rglob("*")):
        (path / ".DS_Store" if path.is_dir() else path.with_name(f"._{path.name}")).write_text("of macOS")
    with child("--data", tmp_path) as line:
        assert run_at(line, "consume", "orders") == "tea\n"
    assert "ERROR" not in line["log"]
    assert [file.read_text() for file in strays] == ["mine"] * 3


def test_old_name_of_the_authorizer_enforces_acls_and_lists_may_end_with_a_comma(tmp_path):
    variables = {
        "KAFKA_AUTHORIZER_CLASS_NAME": "kafka.security.authorizer.AclAuthorizer",
        "KAFKA_LISTENERS": "A://127.0.0.1:0,CONTROLLER://127.0.0.1:0,",
        "KAFKA_ADVERTISED_LISTENERS": "A://127.0.0.1:0,",
        "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "A:PLAINTEXT,CONTROLLER:PLAINTEXT,",
        "KAFKA_CONTROLLER_LISTENER_NAMES": "CONTROLLER,",
        "KAFKA_PROCESS_ROLES": "broker,controller,",
    }
    with child("--from-env", "--data", tmp_path, "--topic=secret", "--registry=127.0.0.1:0", **variables) as line:
        assert listed(line) == {}
    assert "has no authentication" not in line["log"]
