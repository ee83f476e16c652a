"""The fixed tests of `tautolog test-broker`: what a producer, a consumer and an admin tool do on their first day.

A random search seldom sends the dullest request, and one bug ends its example. So each of these tests has its own
topics, and as few features as possible. It demands only what Apache Kafka 3.9 and 4.4 both do, and clients rely on.

The tests are in `producing`, `fetching`, `committing`, `rebalancing`, `transacting`, `administering`, `changing` and
`serving`. Each gets a `probe.BrokerProbe`, which has a `Cluster`, and sends single requests through `topic.OwnTopic`
and `group.Group`. The model hears of each record, and the usual last read ends the test, so no test needs to compare
the records it writes.

Where the search can find the same bug, a test words its finding as the search does, because lines of `--known` quote
those words. Each test has a defect in `tests/support/wire/defects.py` that makes it fail. A new test comes last,
because the first test that meets a shared cause gets its verdict, and files of `--known` have recorded that. If it
takes the steps of an older test, list it in `EXTENDED`.
"""

from typing import Final

from tautolog.testing.conformance.fixed import (
    administering,
    changing,
    committing,
    fetching,
    producing,
    rebalancing,
    serving,
    transacting,
)
from tautolog.testing.conformance.fixed.definition import FixedTest

TESTS: Final = {
    test.name: test
    for module in (producing, fetching, committing, rebalancing, transacting, administering, changing)
    for test in vars(module).values()
    if isinstance(test, FixedTest)
} | {test.name: test for test in serving.TESTS.values()}

EXTENDED: Final = {
    "compaction": ("compression", "seek"),
    "compacted-transactions": ("commit-and-abort", "open-transaction"),
    "recreated-topic": ("delete-topic", "delete-offsets", "commit-without-member", "topic-configs"),
    "grown-topic": ("add-partitions", "commit-without-member"),
    "changed-subscription": ("join-group",),
    "changed-session": ("join-group", "session-timeout"),
    "consumer-subscription": ("consumer-handover", "add-partitions"),
    "serves-describe-cluster": ("describe-cluster",),
    "serves-describe-topic-partitions": ("describe-cluster",),
    "serves-describe-configs": ("topic-configs",),
    "serves-metadata": ("record-api-versions", "describe-cluster"),
    "serves-fetch": ("record-api-versions",),
    "serves-list-offsets": ("record-api-versions", "offsets-by-time"),
    "serves-offset-for-leader-epoch": ("leader-epochs",),
    "serves-find-coordinator": ("group-api-versions",),
    "serves-offset-fetch": ("group-api-versions", "offsets-of-a-group", "commit-without-member"),
    "serves-describe-groups": ("describe-group",),
    "serves-list-groups": ("list-groups",),
}
"""The older tests whose steps each test repeats. A job that skips one of them must not meet its bug again."""
