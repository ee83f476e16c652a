"""Real brokers on this machine: their processes, a proxy in front of them, faults, and a recorded load."""
