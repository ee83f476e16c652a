"""The clients of a `Cluster`, which speak Kafka's protocol and report what they see. Begin with `producers.py`."""
