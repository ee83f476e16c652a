"""Carries requests to a node and its effects away: listeners, connections, calls to other nodes, and syncs."""
