"""Drills of the parts that notice a bad disk, and keep its broker in the cluster. Each part runs alone."""
