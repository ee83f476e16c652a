"""The formal models of the protocols, their invariants, and the catalogue of historical bugs.

All of it is data.
"""
