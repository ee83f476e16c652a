"""Writes histories in the format of the checkers. It imports no other package."""
