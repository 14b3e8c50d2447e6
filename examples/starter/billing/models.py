from django.db import models


class Invoice(models.Model):
    id = models.BigAutoField(primary_key=True)
    amount = models.IntegerField()


class LostMessage(models.Model):
    """A message whose work has ended its transaction, and may have committed in part."""

    message_id = models.TextField(primary_key=True)
    body = models.TextField()
