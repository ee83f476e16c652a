"""Draws a run as a page: brokers and clients side by side, and time from top to bottom.

This is a package of its own, because campaigns and users' simulated tests both draw their runs. The checkers own the frame of its HTML
pages. The model checker has another one, because it may not import the checkers, and so has the console, which is an application with
several files.
"""
