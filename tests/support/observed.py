"""Helpers for the tests of the metrics and of the console."""

import re
from urllib.error import HTTPError
from urllib.request import ProxyHandler, Request, build_opener

from prometheus_client.parser import text_string_to_metric_families

from support.served import TIMEOUT_S, wait_for
from tautolog.core.messages.find_coordinator import FindCoordinatorRequest
from tautolog.core.messages.offset_commit import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)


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
