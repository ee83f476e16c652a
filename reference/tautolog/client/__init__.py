"""Talks to any Kafka cluster: connections, configs, admin requests, reading, backup files. It never prints."""
