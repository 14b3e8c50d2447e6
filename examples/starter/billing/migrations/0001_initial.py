from pathlib import Path

from django.db import migrations, models


class Migration(migrations.Migration):
    operations = [
        migrations.RunSQL(
            [Path(__file__).with_name("inbox.sql").read_text(),
             "INSERT INTO inbox.consumer (name, retention) VALUES ('billing', '31 days')"],
            reverse_sql="DROP SCHEMA inbox CASCADE"),
        migrations.CreateModel("LostMessage", [
            ("message_id", models.TextField(primary_key=True, serialize=False)),
            ("body", models.TextField())]),
        migrations.CreateModel("Invoice", [
            ("id", models.BigAutoField(primary_key=True, serialize=False)),
            ("amount", models.IntegerField())]),
    ]
