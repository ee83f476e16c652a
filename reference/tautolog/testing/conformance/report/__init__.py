"""What `tautolog test-broker` adds to `KafkaMachine`: it goes on after a finding, and ends with a verdict for each guarantee.

| module | job |
|---|---|
| `trial.py` | a `Cluster` that keeps its findings, and that can be stopped |
| `examples.py` | runs one example, and sums it up in a value that another process can send |
| `fixed_tests.py` | does the same for the tests of `stateful.fixed`, several at once |
| `suspects.py` | chooses the features that later examples leave out, so that one bug does not hide the others |
| `known.py` | the lines of known failures in the file of `--known` |
| `expected.py` | the lines of expected verdicts in that file |
| `options.py` | puts the options of the command into a message of the library |
| `rows.py` | adds the examples up to one row for each guarantee |
| `repeating.py` | runs saved steps again on the broker that has failed, and shrinks them there |
"""
