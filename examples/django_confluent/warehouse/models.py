"""The table of the warehouse."""

from django.db import models


class Shipment(models.Model):
    """Each order has one, also if Kafka delivers it twice."""

    order = models.IntegerField(unique=True)

    def __str__(self) -> str:
        return f"shipment of order {self.order}"
