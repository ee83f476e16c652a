"""Drills of single classes and functions. Each compares its part with a plain model or with the rules of its docstring, in milliseconds."""
