"""with_django.py migrate 1|2, or tables."""

import os
import sys

import django
from django.conf import settings
from django.core.management import call_command
from django.db import connection

settings.configure(
    INSTALLED_APPS=["shop"],
    DATABASES={
        "default": {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]},
    },
)
django.setup()
if sys.argv[1] == "migrate":
    call_command("migrate", "shop", sys.argv[2].zfill(4), verbosity=0)
else:
    print(*connection.introspection.table_names(include_views=True))
