"""Injected bugs: small edits of the source that the simulator must find. The sets are in `benchmarks/bug_sets/`.

The tests inject them into their own process, and `python -m benchmarks.bugs` measures how fast they are found. That rate predicts how
many unknown bugs are found only if the simulator was not tuned on the set, and if the set's author has not read `tautolog.campaign`.

`mutants` generates bugs that nobody has chosen. `score` tries them on `KafkaMachine` or on the quick tests, and
`conditions` on unit tests.
"""
