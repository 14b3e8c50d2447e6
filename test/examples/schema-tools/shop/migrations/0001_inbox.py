"""Uses RunSQL, because CreateExtension cannot name a schema."""

from django.db import migrations, models


class Migration(migrations.Migration):
    operations = (
        migrations.RunSQL(["CREATE SCHEMA inbox", "CREATE EXTENSION idem_inbox SCHEMA inbox"]),
        migrations.CreateModel(
            "Book", [("id", models.AutoField(primary_key=True))], {"db_table": "book"}),
    )
