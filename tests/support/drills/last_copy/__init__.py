"""Drills of what one broker does so that the last copy of a record survives. They have real logs, and play the controller and the leaders."""
