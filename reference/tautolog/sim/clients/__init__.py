"""Deterministic producer, consumer and admin state machines, for simulation and for recording histories.

Each client is a node (`tautolog.core.runtime.node`) with `start`, `receive`, `wake`, `next_wake` and `outbox`. Its outbox holds
`Send(address, request)` and `Hangup(address)`. It receives `Reply(token, message)` and `Lost(reason)` from an `Destination`
(`tautolog.sim.clients.link`). The application calls methods between steps, and then takes the results. There are no callbacks to
the application, and no method blocks.
"""
