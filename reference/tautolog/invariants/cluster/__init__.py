"""The invariants of the metadata quorum and the controller."""
