"""The programs of users, in any language, beside the brokers of a `cluster`. All of this runs in the supervisor.

So a program ends with its test, even if the process of the test is killed, and a fault does not wait for that process.

* `process_tree` is a command with all processes that it has started. `sockets` finds their connections, and `elsewhere` finds where
  they write, apart from the proxies.
* `run` is one start of a program, and its faults. `sessions` takes an absent run out of its groups, and `members` finds
  the members that a living run has abandoned.
* `program` starts each command again and again. Its `injector` causes `faults` at their `moments`, and its `freezer` stops a run at the
  first byte of a commit. A `pair` stops a run while Kafka or a dependency is away.
* `activity` and `pace` learn from the traffic of a command, and `state` is what the process of the test gets to know.
* `taps` finds the run of each connection to Kafka, and shows it the bytes. `refusals` answers in the place of the broker.
* `contacts` notes why a client does not get to its work.
* `dependencies` has the proxy for each other server of a program, and `addresses` puts it into the program's settings. `protocols`
  lets that proxy respond with an error.
* `peers` collects the servers that have no proxy, with the help of `connects`.
"""
