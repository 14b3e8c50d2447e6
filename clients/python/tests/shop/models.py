from django.db import models


class Reservation(models.Model):
    title = models.TextField(primary_key=True)
