"""One stateful test for the simulator, for the brokers of the fixtures, and for any Kafka.

Read the modules in this order:

* `machine`: the rules that Hypothesis chooses from. Each is one or two calls of the cluster.
* `model`: what Kafka guarantees, as lists of records, transactions and committed offsets.
* `cluster`: the public calls. It records each as a step, so a replay needs no code of the test.
* `session`: carries the calls out. `producers`, `consumers` and `admin` speak Kafka's protocol for it, and write the `history`.
* `workload`: the clients that work in the background, with the features of `swarm` that an example has drawn.
* `nemesis` injects the faults, and `aiming` finds their roles and moments.
* `inspection`: reads everything after a failover, and ends a run.
* `targets`: where the brokers are. Only `simulator` and `real` know how bytes and time move.
* `failures`: the message and the files of a failure. `shrinking` removes the steps that it does not need.
* `fixed`: the short, named tests that `tautolog test-broker` runs before its search.
* `report`: what `tautolog test-broker` adds, so that a run goes on after a finding.

Only `machine`, its `strategies`, `search` and `report` import Hypothesis, so `tautolog replay` works without it.
"""
