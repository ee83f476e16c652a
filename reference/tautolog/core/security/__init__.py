"""Logins, permissions and the audit log."""
