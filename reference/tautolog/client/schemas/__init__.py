"""Decodes keys and values whose schemas are in a schema registry. `decoder.py` is the entry point."""
