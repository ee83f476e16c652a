"""The shipped worker, or one of its parts, beside a Kafka whose logs a property test can read. `scenario.py` is the place to begin.

A run on the model of Kafka repeats exactly. One beside a broker does so only with the same `PYTHONHASHSEED`, because aiokafka keeps
the topics and partitions of its requests in sets.
"""
