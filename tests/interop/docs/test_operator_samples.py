"""Samples for operators that `test_pages.py` cannot run as they are written."""

import subprocess
from pathlib import Path

import yaml

from support import reader
from support.containers import IMAGE_COMMAND, Site

DOCS = Path(__file__).parents[3] / "docs"


def test_moved_segments_replace_only_missing_and_empty_files(tmp_path):
    steps = reader.steps((DOCS / "how-to/repair-a-damaged-log.md").read_text("utf-8"))
    (command,) = (step.text for step in steps if "/mnt/moved" in step.text)
    moved = tmp_path / "moved"
    partition = tmp_path / "DATA_DIRECTORY" / "orders-0@TOPIC_ID"
    moved.mkdir()
    partition.mkdir(parents=True)
    for name in ("empty.log", "missing.log", "repaired.log"):
        (moved / name).write_text("original")
    (partition / "empty.log").touch()
    (partition / "repaired.log").write_text("newer")

    subprocess.run(["sh", "-c", command.replace("/mnt/moved", str(moved))], cwd=tmp_path, check=True)

    contents = {file.name: file.read_text() for file in partition.iterdir()}
    assert contents == {"empty.log": "original", "missing.log": "original", "repaired.log": "newer"}
    assert len(list(moved.iterdir())) == 3


def test_variables_of_the_compose_sample_create_its_topics(tmp_path):
    sample = (DOCS / "reference/deployment.md").read_text("utf-8").partition("```yaml\n")[2].partition("```")[0]
    variables = {name: str(value) for name, value in yaml.safe_load(sample)["services"]["kafka"]["environment"].items()}
    with Site(tmp_path, {"kafka": ["kafka"]}) as site:
        site.await_ready({"kafka": site.start("kafka", IMAGE_COMMAND, variables)})
        assert "ready on localhost:9092" in (tmp_path / "kafka").read_text(), "clients on the host need this address"
        topics = site.run("kafka", "tautolog", "topic", "list")
    assert [line.split()[:2] for line in topics.splitlines()] == [["orders", "3"], ["users", "1"]]
