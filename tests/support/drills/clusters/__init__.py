"""Drills of one feature in whole brokers. Each begins where the feature has work, and knows what must be true at each point of its script.

So it can demand what a run with random faults cannot: that work is done promptly, and that nothing else is disturbed. Many of them
make the periodic work rare, because the next round would hide a lost retry.
"""
