"""One stateful test for the simulator, for the brokers of the fixtures, and for any Kafka.

Begin with `machine`, and follow one example from a rule to its verdict:

1. Hypothesis chooses a rule of `machine`, such as `send(producer="plain", to=("orders", 0), key="a")`.
2. The rule calls `Cluster.send` in `cluster`, which records the call as a step. So a replay needs no code of the test.
3. A client of `clients.producers` tells the `model` what it sends, and speaks Kafka's protocol. `session` lets time
   pass until the response arrives. Only `brokers.simulator` and `brokers.real` know how bytes and time move.
4. The client reports what it has observed, "record 1 is at offset 0", to the model and to `checks.history`.
5. The next rule kills the leader: `faults.aiming` finds the broker and the moment, and `faults.nemesis` injects the
   fault.
6. After the last rule or the first violation, `checks.inspection` ends all faults, and a client of `clients.consumers`
   reads everything. Suppose that it does not get record 1. Then `model.records` notes the violation `lost-record`.
7. `findings.failures` gives the history to the checkers, chooses one finding, and saves the steps, the history and a
   picture. `findings.shrinking` removes the steps that the finding does not need, and `findings.replay` takes them
   again.

Read `model` next, because it defines Kafka's guarantees. The other parts serve these steps:

* `examples` has what a rule may draw, and runs a search;
* `background` has the clients that work meanwhile, and `misbehaving` those that break the protocol;
* `inside` and `checks.progress` check what only the simulator can.

`tautolog test-broker` builds on this package, in `tautolog.testing.conformance`.

No module on the way of a replay imports Hypothesis, so `tautolog replay` works without it.
"""
