"""Where the examples of `KafkaMachine` come from: what its rules may draw, and who runs them. Begin with `rules.py`."""
