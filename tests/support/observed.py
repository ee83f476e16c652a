"""Helpers for the tests of the metrics and of the console."""

import json
import re
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import ProxyHandler, Request, build_opener

from prometheus_client.parser import text_string_to_metric_families

from support.served import TIMEOUT_S, wait_for
from support.wire.raw_client import PRODUCE, produce_request
from tautolog.protocol.messages.find_coordinator import FindCoordinatorRequest
from tautolog.protocol.messages.offset_commit import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)
from tautolog.protocol.records.record import build

ATTACK = "<img src=x onerror=alert(1)>\x1b[2J"
DEAD = [("__dlq.errors.topic", b"returned"), ("__dlq.errors.partition", b"0"), ("__dlq.errors.offset", b"3")]
"""The headers of a dead letter."""


def get(url, headers=None, body=None):
    """Return the status, the text and the headers of the answer. With a body, the request is a POST."""
    try:
        answer = build_opener(ProxyHandler({})).open(Request(url, body, headers or {}), timeout=TIMEOUT_S)
    except HTTPError as error:
        answer = error
    with answer:
        return answer.status, answer.read().decode(), answer.headers


def metrics_urls(served):
    return re.findall(r"metrics at (\S+)/metrics", served.log_text())


def scrape(url):
    """The samples by their name and the values of their labels, in the order of the label names."""
    return {
        (sample.name, *(value for _, value in sorted(sample.labels.items()))): sample.value
        for family in text_string_to_metric_families(get(f"{url}/metrics")[1])
        for sample in family.samples
    }


def commit(client, group, topic, offsets):
    """Commit offsets on a single broker."""
    parts = [OffsetCommitRequestPartition(index, offset) for index, offset in offsets.items()]
    body = OffsetCommitRequest(group, topics=[OffsetCommitRequestTopic(name=topic, partitions=parts)])
    wait_for(lambda: not client.ask(10, 2, FindCoordinatorRequest(group)).error_code)
    wait_for(lambda: not client.ask(8, 7, body).topics[0].partitions[0].error_code)


def write(client, topic, records, partition=0):
    answer = client.ask(PRODUCE, 9, produce_request(topic, bytes(build(records)), partition))
    assert answer.responses[0].partition_responses[0].error_code == 0


def console_url(served):
    return wait_for(lambda: re.search(r'console at ([^\s"]+)[\s"]', served.log_text()))[1]


def ask(url, method, headers=None, **body):
    """Call the console as its page does. Return the status and the document."""
    base, _, token = url.partition("#token=")
    headers = {"Content-Type": "application/json", "X-Console-Token": token, **(headers or {})}
    status, text, _ = get(f"{base}api/{method}", headers, json.dumps(body).encode())
    return status, json.loads(text)


def shown_places(url, topic, *offsets):
    """Name the records at these offsets of partition 0, as the page does."""
    shown = ask(url, "records", topic=topic, partition=0, start="earliest")[1]["records"]
    identities = {record["offset"]: record["identity"] for record in shown}
    return [[0, offset, identities[offset]] for offset in offsets]


def children(pid):
    return [int(child) for child in Path(f"/proc/{pid}/task/{pid}/children").read_text("ascii").split()]
