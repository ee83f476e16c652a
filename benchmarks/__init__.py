"""Measures Tautolog, beside its peers if they are installed. Each module with a `main` is a command; `framework` has what they share."""
