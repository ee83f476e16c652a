"""Services with a bug and their correct versions, as a benchmark of `tautolog test`."""
