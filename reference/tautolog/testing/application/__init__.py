"""Checks what an application has done with the records of a topic, and runs a program under faults.

* `comparison` compares the results with the records. `check` decides when that is a verdict, and `story` explains it.
* `real` and `simulated` feed a check in the two worlds.
* `program` is what `kafka.run()` returns. `survival` sends its `load`, and causes the faults of each seed.
"""
