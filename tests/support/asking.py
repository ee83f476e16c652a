"""Waiting for a state that only a running cluster can report."""

import time

from support.served import wait_for

PAUSE_S = 0.1


def ask_until(condition):
    """Like `wait_for`, for a state that lasts. It pauses, because each call connects to brokers and costs CPU time."""
    return wait_for(lambda: condition() or time.sleep(PAUSE_S))
