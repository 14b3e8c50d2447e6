from django.db import migrations, models

from idem_inbox.django import InstallInbox


class Migration(migrations.Migration):
    operations = [
        InstallInbox("inbox"),
        migrations.CreateModel("Reservation", [("title", models.TextField(primary_key=True))]),
    ]
