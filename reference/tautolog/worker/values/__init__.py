"""Turns the bytes of a record into a typed value, and back."""
