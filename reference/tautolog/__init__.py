"""Tautolog is a Kafka broker, written in Python. The same code runs over TCP and in a deterministic simulator."""

__version__ = "0.13.0"
