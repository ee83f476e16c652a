"""A schema registry for tests, with the part of Confluent's REST interface that serializers use.

`api.py` turns a request into a response, without a clock or a socket. `served.py` offers it on this machine, and `simulated.py` in the simulator.
"""
