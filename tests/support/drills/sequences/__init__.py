"""Short variants of the drills of the log, the controller and the quorum.

Those drills draw each action, so a failure that needs three of them in order takes many seeds. These have the orders, and draw the rest.
"""
