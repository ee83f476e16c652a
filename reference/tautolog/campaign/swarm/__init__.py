"""The profile `swarm`: each seed draws its own features, settings, clients and faults (Groce et al., Swarm Testing, 2012)."""
