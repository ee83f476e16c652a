"""A model of Kafka, of aiokafka's clients and of a shared store, for the shipped `Worker.run`.

A drill on it costs a fraction of one beside a simulated broker, and can make each write fail. It says nothing about the broker, the
wire or aiokafka, so some drills run in both ways.
"""
