"""The checks beside the `model`: of what the brokers have stored, of their progress, and the history for the checkers."""
