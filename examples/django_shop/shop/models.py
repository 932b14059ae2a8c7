"""The data of the shop."""

from django.db import models


class Tenant(models.Model):
    slug = models.SlugField(primary_key=True)
    webhook_url = models.URLField()
    revenue_cents = models.BigIntegerField(default=0)


class Product(models.Model):
    tenant = models.ForeignKey(Tenant, models.CASCADE, related_name="products")
    name = models.CharField(max_length=100)
    cents = models.PositiveIntegerField()
    stock = models.PositiveIntegerField()

    class Meta:
        unique_together = ("tenant", "name")

    def __str__(self) -> str:
        return f"{self.name} ({self.stock} left)"


class Order(models.Model):
    tenant = models.ForeignKey(Tenant, models.CASCADE, related_name="orders")
    product = models.ForeignKey(Product, models.CASCADE)
    email = models.EmailField()
    cents = models.PositiveIntegerField()


class ReceivedWebhook(models.Model):
    """Stands in for the tenant's own system."""

    tenant = models.ForeignKey(Tenant, models.CASCADE, related_name="webhooks")
    key = models.CharField(max_length=64, unique=True)
    event = models.TextField()
