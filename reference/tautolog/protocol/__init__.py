"""Kafka's protocol, for brokers and clients: messages, their schemas and codecs, frames, record batches, error codes and SASL.

SASL is here, because brokers authenticate to each other, and the server must not import `client`.
"""
