"""`tautolog test-broker`: `command.py` reads the options, and `running.py` searches, compares or repeats.

`results.py` prints the end of a run, and `compared.py` its part about `--compare`.
"""
