"""Streams groups (KIP-1071): the coordinator gives tasks to the threads of a Kafka Streams application."""
