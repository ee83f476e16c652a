"""Real brokers on this machine: their processes, a proxy in front of them, faults, and a recorded load.

Only `process` starts and ends the process of a server. Three modules arrange such processes:

* `brokers` is `tautolog serve --brokers`: a fork for each broker.
* `served` runs `tautolog serve` as a user does, for the demo, the experiments, the benchmarks and the project's tests.
* `cluster` puts forks behind a proxy, for faults on demand. It runs in a `supervisor`, which `supervised` starts and asks.

There is one way to start a process, and three arrangements: the brokers of `serve --brokers` must outlive a killed parent, those of a
test must not, and the fixtures also need a proxy.
"""
