"""The image fits where Kafka's images stand: it runs what the modules of Testcontainers and public compose files run."""

import json
import re
import subprocess
import sys

import pytest
import yaml

from support.containers import DEPLOY, DOCKERFILE, HEALTH_CHECK, IMAGE_COMMAND, Site

COMMON = {
    "KAFKA_LISTENERS": "PLAINTEXT://0.0.0.0:9093,BROKER://0.0.0.0:9092",
    "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "BROKER:PLAINTEXT,PLAINTEXT:PLAINTEXT",
    "KAFKA_INTER_BROKER_LISTENER_NAME": "BROKER",
    "KAFKA_BROKER_ID": "1",
    "KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR": "1",
    "KAFKA_OFFSETS_TOPIC_NUM_PARTITIONS": "1",
    "KAFKA_TRANSACTION_STATE_LOG_MIN_ISR": "1",
    "KAFKA_LOG_FLUSH_INTERVAL_MESSAGES": "9223372036854775807",
    "KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS": "0",
}
KRAFT = COMMON | {
    "CLUSTER_ID": "4L6g3nShT-eMCtK--X86sw",
    "KAFKA_LISTENERS": f"{COMMON['KAFKA_LISTENERS']},CONTROLLER://0.0.0.0:9094",
    "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "BROKER:PLAINTEXT,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT",
    "KAFKA_NODE_ID": "1",
    "KAFKA_PROCESS_ROLES": "broker,controller",
    "KAFKA_CONTROLLER_LISTENER_NAMES": "CONTROLLER",
    "KAFKA_CONTROLLER_QUORUM_VOTERS": "1@localhost:9094",
}
CONFLUENT = "/etc/confluent/docker"
ADVERTISE = "export KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://kafka:9093,BROKER://$(hostname -i):9092"
FORMAT = f"""sed -i '/KAFKA_ZOOKEEPER_CONNECT/d' {CONFLUENT}/configure
echo 'kafka-storage format --ignore-formatted -t "$(kafka-storage random-uuid)" -c /etc/kafka/kafka.properties' >> {CONFLUENT}/configure"""
LAUNCH = f"{CONFLUENT}/configure\n{CONFLUENT}/launch"
ZOOKEEPER = "zookeeper-server-start zookeeper.properties &\nexport KAFKA_ZOOKEEPER_CONNECT='localhost:2181'"
RUNNING = "Transitioning from RECOVERY to RUNNING"
MODULES = {
    "java": ("bash", KRAFT, "/etc/kafka/docker/run", RUNNING),
    "go": (
        "bash",
        KRAFT | {"KAFKA_REST_BOOTSTRAP_SERVERS": KRAFT["KAFKA_LISTENERS"]},
        f"source {CONFLUENT}/bash-config\n{FORMAT}\necho '' > {CONFLUENT}/ensure\n{LAUNCH}",
        RUNNING,
    ),
    "node": ("bash", KRAFT | {"KAFKA_CONFLUENT_SUPPORT_METRICS_ENABLE": "false"}, f"{CONFLUENT}/run", "ready on"),
    "python": (
        "sh",
        COMMON,
        f"{ZOOKEEPER}\n. {CONFLUENT}/bash-config\n{LAUNCH}",
        r"\[KafkaServer id=\d+\] started",
    ),
    "python with kraft": ("sh", KRAFT, f"{FORMAT}\n. {CONFLUENT}/bash-config\n{LAUNCH}", "Kafka Server started"),
}
"""The shell, the variables, the commands and the awaited line of each module. That for Node waits for the health check."""


@pytest.mark.parametrize("module", MODULES)
def test_module_of_testcontainers(module, tmp_path):
    shell, variables, commands, line = MODULES[module]
    with Site(tmp_path, {"kafka": ["kafka"]}) as site:
        process = site.start("kafka", [shell, "-ec", f"{ADVERTISE}\n{commands}"], variables)
        site.await_line("kafka", process, line)
        site.run("kafka", *HEALTH_CHECK)
        assert "created topic" in site.run("client", "tautolog", "topic", "create", "a", "--bootstrap", "kafka:9093")


def test_command_lines_of_compose_files(tmp_path):
    variables = {"KAFKA_ADVERTISED_HOST_NAME": "kafka", "KAFKA_ZOOKEEPER_CONNECT": "zookeeper:2181"}
    with Site(tmp_path, {"kafka": ["kafka"]}) as site:

        def shell(line, host="kafka", **expected):
            return site.run(host, "sh", "-c", line, **expected)

        # A container that creates topics often starts first, and this line waits for the broker.
        waiting = site.start("client", ["kafka-topics", "--bootstrap-server", "kafka:9092", "--list"], {})
        broker = site.start("kafka", IMAGE_COMMAND, variables | {"KAFKA_CREATE_TOPICS": "ping:3:1,pong:1:1:compact"})
        assert (waiting.wait(), (tmp_path / "client").read_text()) == (0, "ping\npong\n")

        check = "/opt/kafka/bin/kafka-broker-api-versions.sh --bootstrap-server localhost:9092"
        assert shell(check).startswith("kafka:9092 (id: 1 rack: null) -> (")
        assert "no broker can be reached" in shell(check, "client", code=1)
        assert shell("/opt/kafka/bin/kafka-cluster.sh cluster-id --bootstrap-server :9092").startswith(
            "Cluster ID: 5L6"
        )

        topics = "/opt/bitnami/kafka/bin/kafka-topics.sh --bootstrap-server kafka:9092"
        create = f"{topics} --create --topic a.b --partitions 2 --replication-factor 1 --config retention.ms=60000"
        assert shell(f"{create} --if-not-exists; {create} --if-not-exists", "client") == "Created topic a.b.\n"
        assert "exists" in shell(create, code=1)
        described = shell(f"{topics} --alter --topic a.b --partitions 3 && {topics} --describe --topic a.b")
        assert "\tPartitionCount: 3\tReplicationFactor: 1\tConfigs: retention.ms=60000" in described
        assert "\tTopic: a.b\tPartition: 2\tLeader: 1\tReplicas: 1\tIsr: 1\n" in described
        assert shell(f"{topics} --delete --topic 'p.ng' && {topics} --list") == "a.b\n"
        assert "does not exist" in shell(f"{topics} --describe --topic ping", code=1)

        shell("kafka-console-producer.sh --broker-list kafka:9092 --topic a.b --property parse.key=true", text="k\tv\n")
        consume = "kafka-console-consumer --bootstrap-server kafka:9092 --topic a.b --from-beginning --max-messages 1"
        assert shell(consume) == "v\n"

        for unknown in (f"{topics} --list --zookeeper zookeeper:2181", "kafka-storage format --add-scram x"):
            assert "unrecognized arguments" in shell(unknown, code=1)
        broker.terminate()
        assert broker.wait() == 0
        shell('test ! -e "$TAUTOLOG_READY_FILE"')


def test_only_a_container_with_a_broker_waits_for_its_health(tmp_path):
    with Site(tmp_path, {"kafka": ["kafka"], "late": []}) as site:
        # This node is never ready, because the other voter does not exist.
        voters = {"KAFKA_CONTROLLER_QUORUM_VOTERS": "1@kafka:9094,2@kafka:9095"}
        broker = site.start("kafka", IMAGE_COMMAND, KRAFT | voters)
        late = site.start("late", ["sh", "-c", f"echo waiting; sleep 600; {IMAGE_COMMAND[0]}"], {})
        other = site.start("client", ["sh", "-c", "echo working; sleep 600"], {})
        for host, process, code in (("kafka", broker, 1), ("late", late, 1), ("client", other, 0)):
            site.await_line(host, process, ".")
            site.run(host, *HEALTH_CHECK, code=code)


def test_compose_file_for_development(tmp_path):
    service = yaml.safe_load((DEPLOY / "compose.dev.yaml").read_text("utf-8"))["services"]["kafka"]
    with Site(tmp_path, {"kafka": ["kafka"]}) as site:

        def get(url):
            script = "import sys, urllib.request as r; print(r.build_opener(r.ProxyHandler({})).open(sys.argv[1]).read().decode())"
            return site.run("client", "python", "-c", script, url)

        process = site.start("kafka", service["command"], service["environment"])
        site.await_ready({"kafka": process})
        site.run("kafka", *HEALTH_CHECK)
        assert site.run("client", "kafka-topics", "--bootstrap-server", "kafka:29092", "--list") == "orders\n"
        assert site.run("kafka", "kafka-topics", "--bootstrap-server", "localhost:9092", "--list") == "orders\n"
        assert json.loads(get("http://kafka:8081/subjects")) == []
        site.await_line("kafka", process, "console at")
        assert "<html" in get("http://kafka:8080/")
        site.run("kafka", "test", "-f", f"{service['volumes'][0].partition(':')[2]}/meta.properties")


def test_user_of_the_image_owns_the_folders_at_which_volumes_are_mounted():
    """Docker gives a new volume the owner of the image's folder, and root if the image lacks the folder."""
    owned = re.search(r"install -d -o tautolog (.*)", DOCKERFILE)[1].split()
    assert {"/var/lib/kafka/data", "/bitnami", "/bitnami/kafka", "/bitnami/kafka/data"} <= {*owned}


def test_open_registry_beside_a_broker_with_authentication_gets_a_warning(tmp_path):
    variables = {
        "KAFKA_CFG_LISTENERS": "SASL_PLAINTEXT://:9092",
        "KAFKA_CFG_SASL_ENABLED_MECHANISMS": "PLAIN",
        "KAFKA_CLIENT_PASSWORDS": "example",
    }
    with Site(tmp_path, {"kafka": ["kafka"]}) as site:
        process = site.start("kafka", [*IMAGE_COMMAND, "--registry=0.0.0.0:8081"], variables)
        log = site.await_line("kafka", process, "ready on")
    assert re.search(r"WARN.* registry at http://0.0.0.0:8081 has no authentication", log)


@pytest.mark.parametrize("line", ["kafka-topics.sh --create", "kafka-console-producer", "kafka-console-consumer"])
def test_tools_refuse_a_second_topic_and_do_not_drop_the_first(tmp_path, line):
    tool, *options = line.split()
    (tmp_path / tool).symlink_to(DEPLOY / "image" / "kafka_tools.py")
    options += ["--bootstrap-server", "127.0.0.1:unused", "--topic", "orders", "--topic=payments"]
    done = subprocess.run([sys.executable, tmp_path / tool, *options], capture_output=True, text=True, check=False)
    assert done.returncode == 1
    assert "give --topic only once" in done.stderr
