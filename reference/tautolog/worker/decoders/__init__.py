"""Finds the type that a handler wants, and decodes the values of a schema registry. `values/` converts them."""
