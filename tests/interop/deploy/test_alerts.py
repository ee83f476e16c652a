"""Prometheus's `promtool` evaluates the rules of `deploy/alerts.yaml`."""

import json
import shutil
import subprocess
from pathlib import Path

import pytest

RULES = Path(__file__).parents[3] / "deploy" / "alerts.yaml"
ACTIVE = "kafka_controller_kafkacontroller_activecontrollercount"
HEALTHY = {
    "up": "1x70",
    ACTIVE: "1x70",
    "tautolog_quorum_voters": "3x70",
    "tautolog_quorum_spare_voters": "1x70",
    "tautolog_disk_writable": "1x70",
    "tautolog_disk_size_bytes": "100x70",
    "tautolog_disk_free_bytes": "50x70",
    "tautolog_contained_exceptions_total": "2x70",
}


def problem(kind, severity="error"):
    return f'tautolog_cluster_problems,kind="{kind}",severity="{severity}"'


CASES = [
    ({}, []),
    ({"tautolog_quorum_voters": "1x70", "tautolog_quorum_spare_voters": "0x70"}, []),
    ({problem("moving", "warning"): "5x70"}, []),
    ({problem("broker-down"): "0x66 1x3", "tautolog_quorum_spare_voters": "1x66 0x3"}, []),  # a restart
    ({ACTIVE: "0x70"}, ["NoController"]),
    ({"tautolog_quorum_spare_voters": "-1x70"}, ["NoController", "NoSpareVoter"]),
    ({"up": "0x70", ACTIVE: "_x70"}, ["NoController", "NodeDown"]),
    ({problem("under-min-isr"): "4x70"}, ["PartitionsUnavailable"]),
    ({problem("voter-disk-replaced"): "1x70", "tautolog_quorum_spare_voters": "0x70"}, ["NoSpareVoter", "Unhealthy"]),
    ({"tautolog_disk_free_bytes": "0x70", "tautolog_disk_writable": "0x70"}, ["DiskAlmostFull", "DiskNotWritable"]),
    ({problem("throttle-left", "warning"): "2x70"}, ["ThrottleLeft"]),
    ({problem("segment-removed", "warning"): "1x70"}, ["SegmentRemoved"]),
    ({problem("certificate-expires", "warning"): "1x70"}, ["CertificateExpires"]),
    ({problem("certificate-not-loaded", "warning"): "1x70"}, ["CertificateNotLoaded"]),
    ({problem("certificate-not-loaded", "warning"): "0x60 1x9"}, []),  # a renewal
    ({problem("certificate-unusable"): "1x70"}, ["CertificateRefused"]),
    ({problem("certificate-expired"): "1x70"}, ["CertificateRefused"]),
    ({problem("internal-topic-waits"): "1x70"}, ["Unhealthy"]),
    ({"tautolog_contained_exceptions_total": "0x65 1x4"}, ["Bug"]),
]


def case(changes, alerts):
    series = []
    for key, values in (HEALTHY | changes).items():
        name, comma, labels = key.partition(",")
        series.append({"series": f'{name}{{job="tautolog",instance="a"{comma}{labels}}}', "values": values})
    firing = [{"labels": f'{{alertname="Tautolog{name}"}}', "value": 1} for name in alerts]
    query = {"expr": 'count by (alertname) (ALERTS{alertstate="firing"})', "eval_time": "70m", "exp_samples": firing}
    return {"interval": "1m", "input_series": series, "promql_expr_test": [query]}


@pytest.mark.skipif(shutil.which("promtool") is None, reason="promtool of Prometheus is not installed")
def test_each_problem_fires_its_alerts_and_no_others(tmp_path):
    path = tmp_path / "cases.json"
    path.write_text(json.dumps({"rule_files": [str(RULES)], "tests": [case(*one) for one in CASES]}), "utf-8")
    done = subprocess.run(["promtool", "test", "rules", path], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
