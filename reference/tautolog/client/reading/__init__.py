"""Reads the state of any Kafka cluster, for `tautolog cluster`, `group`, `top` and `console`. It changes nothing."""
