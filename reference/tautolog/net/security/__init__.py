"""TLS and SASL: for the listeners of a broker, for its calls to other nodes, and for the command line."""
