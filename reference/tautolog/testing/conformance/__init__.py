"""`tautolog test-broker`: checks that a broker behaves as Kafka does.

* `fixed/` has the named tests, which run first.
* `report/` then searches with the stateful test, goes on after a finding, and gives each guarantee a verdict.
* `compare/` is `--compare`: it sends the same requests to the broker and to Tautolog.
"""
