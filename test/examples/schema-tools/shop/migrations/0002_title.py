from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = (("shop", "0001_inbox"),)
    operations = (migrations.AddField("Book", "title", models.TextField(null=True)),)
