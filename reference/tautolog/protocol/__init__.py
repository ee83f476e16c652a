"""Kafka's protocol, for brokers and clients: messages, their schemas and codecs, frames, record batches, error codes and SASL."""
