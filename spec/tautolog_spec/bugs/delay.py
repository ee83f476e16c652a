"""Bugs of delayed messages, from brokers that have them."""

from __future__ import annotations

from tautolog_spec.bugs.bug import Bug
from tautolog_spec.fixes import Fix

PULSAR = "https://github.com/apache/pulsar/issues"
ROCKETMQ = "https://github.com/apache/rocketmq/issues"

BUGS: tuple[Bug, ...] = (
    Bug(
        fix=Fix.DELAY_READ_AFTER_FENCE,
        title="A new mover continues with the positions in its memory",
        description="A process has read the positions of the levels. Another one moves messages, and stores new positions. Then "
        "the first one takes over, and does not read them again. It moves the same messages a second time.",
        reported=f"RocketMQ #2259 (a replica that becomes the master uses old delay offsets), {ROCKETMQ}/2259",
        model="delay",
        guarantee="due_once",
        bounds={"Worker": 2, "Message": 1, "Record": 3, "Time": 1},
        steps=10,
        obligation="consecution fence mover_knows_positions",
    ),
    Bug(
        fix=Fix.DELAY_CHECK_BEFORE_RUN,
        title="A delayed message is delivered before its time",
        description="One part of the system decides that a message is due, and the consumer trusts it. But that part has "
        "rounded the time, or has another clock, or the clock is set back. The consumer sees a time that has not come.",
        reported=f"Pulsar #10169 (messages come some milliseconds early), {PULSAR}/10169",
        model="delay",
        guarantee="never_early",
        bounds={"Worker": 1, "Message": 1, "Record": 2, "Time": 2},
        steps=8,
        obligation="consecution handle never_early",
    ),
    Bug(
        fix=Fix.DELAY_POSITION_IN_TRANSACTION,
        title="The positions of the levels are stored after the messages are moved",
        description="The mover delivers messages, and stores its positions from time to time. It is restarted in between. It "
        "continues at the stored positions, and delivers the messages again.",
        reported=f"RocketMQ #3473 (a restart of the broker duplicates delayed messages), {ROCKETMQ}/3473",
        model="delay",
        guarantee="due_once",
        bounds={"Worker": 1, "Message": 1, "Record": 3, "Time": 1},
        steps=8,
        obligation="consecution release one_open_copy",
    ),
    Bug(
        fix=Fix.DELAY_NO_RETENTION,
        title="Retention deletes a message that still waits",
        description="A message waits for longer than its topic keeps records. The broker deletes it, and it is never delivered. "
        "Kafka's default is seven days.",
        reported=f"Pulsar #21898 (the TTL removes delayed messages), {PULSAR}/21898",
        model="delay",
        guarantee="never_lost",
        bounds={"Worker": 1, "Message": 1, "Record": 1, "Time": 1},
        steps=4,
        obligation="consecution delete never_lost",
    ),
)
