from django.db import models


class Order(models.Model):
    cents = models.IntegerField()
    booked_cents = models.IntegerField(default=0)


class Note(models.Model):
    text = models.TextField()
