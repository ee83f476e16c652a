"""Drills of tiered storage without a cluster. The drill plays the quorum and the clients, so it knows each result exactly."""
