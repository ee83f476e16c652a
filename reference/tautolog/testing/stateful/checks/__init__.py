"""The checks beside the `model`: of stored records and of progress. `history.py` serves the checkers."""
