"""Drills of the shipped worker. They need aiokafka, and most need greenlet, so only `turns` imports them, and only if these are installed.

Those on the model of Kafka repeat exactly. Those beside a broker do so only with the same `PYTHONHASHSEED`, because aiokafka keeps
the topics and partitions of its requests in sets.
"""
