"""The invariants of each request and connection: permissions, errors, and waits that end."""
