"""A scrape asks for the lags of share groups in slices."""

import asyncio
from collections import Counter
from types import SimpleNamespace
from unittest.mock import Mock

from tautolog.core.groups.share.group import ShareGroup
from tautolog.core.groups.share.offsets import Start
from tautolog.net.monitor import metrics


def test_each_turn_of_the_loop_asks_for_few_lags_and_a_silent_group_hides_no_others(monkeypatch):
    monkeypatch.setattr(metrics, "LEADERS_S", 0.05)
    sizes = {"silent": 1, "wide": 200} | {f"group-{number}": 2 for number in range(200)}
    broker = Mock()
    topic_ids = {size: bytes([size]) * 16 for size in sizes.values()}
    broker.image.by_id = {topic_ids[size]: SimpleNamespace(name="jobs", partitions=range(size)) for size in topic_ids}
    broker.groups.groups = {name: ShareGroup(name) for name in sizes}
    for name, group in broker.groups.groups.items():
        size = sizes[name]
        group.partitions = SimpleNamespace(initialized=[(topic_ids[size], index) for index in range(size)])
    asked = Counter()
    turn = 0

    def describe(group_id, partitions, then):
        asked[turn] += len(partitions)
        if group_id != "silent":
            then(dict.fromkeys(partitions, Start(offset=0, lag=7)))

    async def scrape():
        nonlocal turn
        task = asyncio.create_task(metrics.Metrics(broker, driver, Mock())._all_share_lags())
        while not task.done():
            turn += 1
            await asyncio.sleep(0)
        return task.result()

    broker.groups.share_offsets.describe = describe
    driver = SimpleNamespace(step=lambda act: act(None))
    lags = asyncio.run(scrape())
    assert lags == [(name, "jobs", index, 7) for name in list(sizes)[1:] for index in range(sizes[name])]
    assert max(asked.values()) == metrics.SHARE_PARTITIONS_AT_ONCE
