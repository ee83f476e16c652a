"""Reasons that several models share: for redundant parts, and for guarantees that need no guard."""

from tautolog_spec.language import BY_CONSTRUCTION as BY_CONSTRUCTION  # noqa: PLC0414  # models import it from here

TWICE = "the action could happen a second time, but it would change nothing"
REACHED = "with all fixes the two relations are equal; only the bug catalogue needs both"
