"""The web page of `tautolog console`. It is an ordinary client of the cluster."""
