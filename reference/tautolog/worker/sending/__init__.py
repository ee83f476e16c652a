"""Sends the records of an application: at once, in a transaction of Kafka, or through the outbox."""
