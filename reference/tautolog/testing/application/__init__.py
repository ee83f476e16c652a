"""Checks what an application has done with the records of a topic, and runs a program under faults.

A test has three parts:

* The *runner* has the clock, the processes and the sockets, and records a `history`. `real` follows the consumers, and `driver` also
  waits for the service and strikes it. `simulated` records in the simulator. `history_file` stores a history.
  `starts` says for which commands the input waits, and `stopwatch` what the runner waits for.
* The *verdict* is a function of that history alone, and so is the decision to wait longer. `progress` says what ready, done and lost
  mean. The rules are in `ids` for the check by ids, and in `equality` for the comparison with a run without faults. `giving_up` ends
  the wait for a service that does not start. `evidence` says what "holds" needs. `story` tells a timeline, `causes`
  finds the advice for a loss, and `verdicts` gives the verdict on a stored history.
* The *schedule* chooses the faults: `schedule` plans a seed, `repeats` adds the faults for dead letters, and
  `coverage` decides whether a gap makes the verdict unknown, or is only listed as not tried.

`program` is what `kafka.run()` returns, and `checks` builds the check that its `arguments` ask for. `load` and `placeholders` make the
records, `shell` runs the user's lines, and `invariants` judges the user's own checks. `setup` starts a service for the
command, and has `--init`.
"""
