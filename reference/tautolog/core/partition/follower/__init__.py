"""Follower."""
