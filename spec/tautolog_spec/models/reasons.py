"""Reasons that several models share: for redundant parts, and for guarantees that need no guard."""

TWICE = "the action could happen a second time, but it would change nothing"
REACHED = "with all fixes the two relations are equal; only the bug catalogue needs both"

BY_CONSTRUCTION = "True by construction"
"""Marks the meaning of a guarantee that holds without any guard, because the updates alone keep it."""
