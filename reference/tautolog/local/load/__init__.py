"""Real clients that write a history while they use a real cluster. `tautolog record` and `tautolog demo` run them."""
