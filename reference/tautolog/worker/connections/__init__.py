"""The worker's connections to any Kafka, its clients from aiokafka, and what it knows of the cluster."""
