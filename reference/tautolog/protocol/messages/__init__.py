"""Kafka's requests and responses as typed classes with Kafka's names, one module for each API that a node serves.

`api_keys` has the key and the versions of each API. No other module spells out a key.

Generated from `tautolog/protocol/schemas/` (`python -m tools.messages`). The type of a field covers all
versions. The codec knows which version has which fields. Import only the modules that you need: importing all of them
makes the start of a broker slower.
"""
