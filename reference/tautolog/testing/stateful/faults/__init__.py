"""The faults of a run: `aiming.py` finds their moments and brokers, and `nemesis.py` injects them."""
