"""The faults of a program, and the moments at which they strike. It imports nothing, because the process of a test needs it."""

from typing import Final

FAULTS: Final = {"kill": "is killed", "stop": "gets SIGTERM", "pause": "is paused", "cut_off": "is cut off from Kafka"}
"""Each fault, and its words in a story."""

MOMENTS: Final = {
    "after_fetch": "in its work after a fetch",
    "before_commit": "before its commit reaches Kafka",
    "after_commit": "just after a commit",
    "before_produce": "before its produced records reach Kafka",
    "after_produce": "between a produce and its answer",
    "in_transaction": "inside a transaction",
    "in_rebalance": "during a rebalance",
}
"""Each moment, and its words in a story."""
