"""A warehouse with Django and confluent-kafka. It stores a shipment for each order, and announces it in the topic `shipments`."""
