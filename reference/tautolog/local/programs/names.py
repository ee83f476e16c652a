"""The faults of a program, and the moments at which they strike. It imports little, because the process of a test needs it."""

from typing import Final

from tautolog.common.fault_names import FaultNames

FAULTS: Final = {"kill": "is killed", "stop": "gets SIGTERM", "pause": "is paused", "cut_off": "is cut off from Kafka"}
"""Each fault of the processes, and its words in a story. It can strike at any moment but `from_request`."""

PAIR: Final = "stop_during_outage"
"""Two faults at once: `stop`, while Kafka or a dependency is away."""
PAIRED: Final = {"before_produce": "refuse_produce", "after_fetch": "refuse_produce", "from_request": "outage"}
"""The moments of the pair with Kafka and with a dependency, each with the error that chooses it beside `stop`."""

ERRORS: Final = {
    "refuse_produce": "has its produces refused for a while",
    "reject_produce": "has its produces rejected for good",
    "fail_commit": "has its commit refused",
    "abort_transaction": "must abort its transaction",
    "restart_broker": "sees the brokers restart",
    "reset": "has its connection reset",
    "fail_request": "gets an error response from {dependency}",
    "outage": "cannot reach {party} for {lasts_s:g} s",
    PAIR: "gets SIGTERM while {party} is away",
}
"""Each fault that the program sees as an error, and its words in a story."""

KINDS: Final = FAULTS | ERRORS
NAMES: Final = FaultNames(KINDS)

MOMENTS: Final = {
    "after_fetch": "in its work after a fetch",
    "before_commit": "before its commit reaches Kafka",
    "after_commit": "just after a commit",
    "before_produce": "before its produced records reach Kafka",
    "after_produce": "between a produce and its answer",
    "in_transaction": "inside a transaction",
    "in_rebalance": "during a rebalance",
}
"""Each moment in the traffic with Kafka, and its words in a story."""

DEPENDENCY_MOMENTS: Final = {
    "before_response": "between its request {number} to {dependency} and the response",
    "before_request": "before its request {number} reaches {dependency}",
    "from_request": "at each request to {dependency} for a while, from its request {number} on",
}
"""The moments of a fault at one of the program's other servers, each with its words."""

UNDER_LOAD: Final = "under_load"
"""The moment for one of several commands that has no other, because none of its traffic passes a proxy."""

ALL_MOMENTS: Final = MOMENTS | DEPENDENCY_MOMENTS | {UNDER_LOAD: "while the load runs"}

MOMENTS_OF_ERRORS: Final = {
    "refuse_produce": ("before_produce",),
    "reject_produce": ("before_produce",),
    "fail_commit": ("before_commit",),
    "abort_transaction": ("in_transaction",),
    "restart_broker": ("before_produce", "after_produce", "after_fetch", "before_commit", "after_commit"),
    "reset": ("before_request", "before_response", "from_request"),
    "fail_request": ("before_request",),
    "outage": ("from_request",),
    PAIR: tuple(PAIRED),
}
"""Where each error can strike."""

DEPENDENCY_ERRORS: Final = ("reset", "fail_request", "outage")
OUTAGE_S: Final = 30
"""The default length of an outage. It outlasts a few retries, also with an exponential backoff."""
ERRORS_S: Final = 10
"""How long error responses last, unless the outage is shorter."""
GRACE_S: Final = 30.0
"""The time from SIGTERM to SIGKILL, as in Kubernetes."""
LATE_STOP_S: Final = 6.0
"""The least time for which the party of a late pair is away before SIGTERM. This outlasts a timer of 5 s."""
AWAY_AFTER_START_S: Final = 3.0
"""The least time for which a pair goes on after the new process has tried to reach Kafka or the dependency."""
MOST_REQUESTS: Final = 20
"""How many requests of a record to one dependency get their own faults."""
