"""Converts JSON, or a decoded value, to a type of pydantic. `encoding/` goes the other way."""
