"""Delayed messages with any Kafka. `docs/explanation/delays.md` has the design, and `tautolog_spec.models.delay` the proof.

A message with the header `tautolog.deliver_at` goes from its topic to the group's *wait topic* (`intake.py`). Each partition there
is a *level* with one fixed delay (`schedule.py`). The *mover* takes it to shorter levels, and at last to the *due topic*, in
transactions (`mover.py`). The worker reads the due topic like any other, so each guarantee applies to it.
"""
