"""The operators of `swarm`: clients that send admin requests under faults, and know which answers are right.

`choice` chooses and runs them. `operator` is the base of all, and `model_based` of those with a model of what they have changed.
"""
