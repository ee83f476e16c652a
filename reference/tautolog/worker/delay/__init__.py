"""Delayed messages with any Kafka. `docs/how-to/delay-messages.md` has the guarantees, and `tautolog_spec.models.delay` the proof.

A message with the header `tautolog.deliver_at` goes from its topic to the group's *wait topic* (`intake.py`). Each partition there
is a *level* with one fixed delay (`schedule.py`). The *mover* takes it to shorter levels, and at last to the *due topic*, in
transactions (`mover.py`). The worker reads the due topic like any other, so each guarantee applies to it.

A mover that is behind skips levels, because it computes each hop from the time that is left. So errors do not add up. An idle mover has
one fetch open at each broker, on a connection of its own, and commits nothing. It keeps about one fetch of 512 KiB for each level in
memory, and the messages of one transaction.

Some choices need a reason:

* Each group has its own two topics, because a message that went back to its first topic would reach the other groups twice.
* A new mover writes a record to the wait topic, and reads the stored positions up to that record. So a broker that is no longer the
  leader cannot give it outdated positions.
* Handlers read the due topic and not the levels. Otherwise a failing message would stop its level, and one worker would run all handlers.
* Records of the due topic stay for 30 s after their commit, because a store may lose its last writes.
"""
