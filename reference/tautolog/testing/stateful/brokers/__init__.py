"""How a `Cluster` reaches its brokers, and what they offer. `simulator.py` and `real/` implement `transport.py`."""
