"""The demo: Kafka clients use a broker that is killed with kill -9, and record their history."""
