"""Well-formed requests and configs with extreme values, and simulated brokers that get them."""
