"""The programs of users, in any language, beside the brokers of a `cluster`. All of this runs in the supervisor.

So a program ends with its test, even if the process of the test is killed, and a fault does not wait for that process.

* `process_tree` is a command with all processes that it has started.
* `run` is one start of a program, and its faults. `sessions` takes an absent run out of its groups.
* `program` starts a command again and again, and causes a fault at one of the `moments`.
* `taps` finds the run of each connection to the proxy, and shows it the bytes.
"""
