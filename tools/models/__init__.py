"""Generators of the pages about the formal models."""
