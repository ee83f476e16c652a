"""The stock `KafkaMachine` finds the known bugs of old releases of Apache Kafka, and holds on the current one.

A search ends at its first finding, so the long limits cost time only when a test fails.
"""

# ruff: noqa: T201  # `ARGS=-s` shows the findings, for the guide
import json
import re
import subprocess
from pathlib import Path

import attrs
import pytest

from support.command import command
from support.servers import apache_kafka
from tautolog.experiments.systems.kafka import download
from tautolog.testing import ExternalKafka, KafkaMachine

pytestmark = [
    pytest.mark.apache_kafka,
    pytest.mark.filterwarnings("ignore:this Kafka lacks"),
]
LONGEST_SEARCH_S = 1400


@pytest.fixture(autouse=True)
def _own_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize(("version", "brokers", "not_tested"), [("4.4.0", 3, 1), ("3.9.1", 1, 9)])
def test_fixed_tests_demand_only_what_apache_kafka_does(version, brokers, not_tested, tmp_path):
    with apache_kafka.running(version, tmp_path, brokers) as kafka:
        code, text = command("test-broker", kafka.bootstrap, "--minutes", 0, "--json")
    others = [test for test in json.loads(text)["tests"] if test["verdict"] != "holds"]
    assert (code, len(others)) == (0, not_tested), others


def test_replaced_reassignments_end_as_the_bug_report_says(tmp_path):
    folder, printed = Path(__file__).parents[2] / "examples" / "found_bugs" / "replaced_reassignment", ""
    with apache_kafka.running("4.4.0", tmp_path, brokers=3) as kafka:
        java = ["java", "-cp", f"{apache_kafka.cache_of('4.4.0')}/*", "ReplacedReassignment.java", kafka.bootstrap]
        with subprocess.Popen(java, cwd=folder, stdout=subprocess.PIPE, text=True) as program:
            for line in program.stdout:
                printed += line
                if action := {"Stop broker 2.\n": kafka.stop, "Start broker 2.\n": kafka.start}.get(line):
                    action(2)
    assert f"```text\n{printed}```" in (folder / "README.md").read_text(encoding="utf-8"), printed


@pytest.mark.parametrize(("workaround", "printed"), [("0", "a valid transaction hangs"), ("1", "no transaction hangs")])
def test_aborted_offsets_make_the_java_producer_hang_as_the_bug_report_says(workaround, printed, tmp_path, monkeypatch):
    folder = Path(__file__).parents[2] / "examples" / "found_bugs" / "aborted_offsets"
    monkeypatch.setenv("WORKAROUND", workaround)
    with apache_kafka.running("4.4.0", tmp_path, brokers=1) as kafka:
        java = ["java", "-cp", f"{apache_kafka.cache_of('4.4.0')}/*", "AbortedOffsets.java", kafka.bootstrap]
        program = subprocess.run(java, cwd=folder, stdout=subprocess.PIPE, text=True, check=False)
    assert printed in program.stdout.splitlines()


@pytest.mark.parametrize(("name", "program"), [("fenced_producer", "FencedProducer"), ("late_batch", "LateBatch")])
def test_valid_transaction_fails_as_the_bug_report_says(name, program, tmp_path):
    folder = Path(__file__).parents[2] / "examples" / "found_bugs" / name
    assert download("3.9.1") is None
    with apache_kafka.running("4.4.0", tmp_path, brokers=1) as kafka:
        java = ["java", "-cp", f"{apache_kafka.cache_of('3.9.1')}/*", f"{program}.java", kafka.bootstrap]
        printed = subprocess.run(java, cwd=folder, stdout=subprocess.PIPE, text=True, check=True).stdout
    assert f"```text\n{printed}```" in (folder / "README.md").read_text(encoding="utf-8"), printed


def test_late_end_of_a_transaction_is_found_with_an_address_alone(tmp_path):
    class Strict(KafkaMachine):
        fail_on_known_flaws = True

    with apache_kafka.running("3.9.1", tmp_path) as kafka, pytest.raises(AssertionError, match="KAFKA-17754") as found:
        Strict.search(ExternalKafka(kafka.bootstrap), seconds=LONGEST_SEARCH_S)
    print(found.value, *found.value.__notes__, sep="\n")


def test_hanging_transaction_from_before_kip_890_is_found_with_an_address_alone(tmp_path):
    """If the producer goes on, its next transaction adopts the late write. That is another finding, so the search is repeated."""
    hanging = "unconverged: .*(a transaction is still open at offset|UNSTABLE_OFFSET_COMMIT)"
    with apache_kafka.running("3.3.2", tmp_path) as kafka:
        for _ in range(20):
            with pytest.raises(AssertionError, match="broken guarantee") as found:
                KafkaMachine.search(ExternalKafka(kafka.bootstrap), seconds=LONGEST_SEARCH_S)
            print(found.value, *found.value.__notes__, sep="\n")
            if re.search(hanging, str(found.value)):
                break
    found.match(hanging)


def test_three_brokers_hold_for_ten_minutes_with_kills(tmp_path):
    """A failure is a mistake of the model, or a finding about Apache Kafka."""

    class Machine(KafkaMachine):
        _left_out = frozenset({"reassignments"})  # 4.4.0 can drop a replica when one replaces another

    kills = []
    with apache_kafka.running("4.4.0", tmp_path, brokers=3) as kafka:
        target = attrs.evolve(kafka, stop=lambda node_id: kills.append(node_id) or kafka.stop(node_id))
        counts = Machine.search(target, seconds=600)
        while not kills:  # each example uses only some of the rules
            Machine.search(target, seconds=1)
    print(counts, "kills:", len(kills))
    assert min(counts["transactions"], counts["commits"]) > 100
