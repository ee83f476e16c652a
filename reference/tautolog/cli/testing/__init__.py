"""The commands that test an application or a Kafka, and check histories."""
