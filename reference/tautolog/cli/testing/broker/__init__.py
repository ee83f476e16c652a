"""`tautolog test-broker`: `command.py` reads the options, `running.py` searches or repeats, and `results.py` prints the end of a search."""
