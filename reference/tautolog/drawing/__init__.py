"""Draws a run as a page: brokers and clients side by side, and time from top to bottom."""
