"""The operators of `swarm`: clients that send admin requests under faults, and know which answers are right.

`crew` chooses and runs them. `operator` is the base of all, and `keeper` of those with a model of what they have changed.
"""
