"""The test appends the manual's settings to these."""

import os
from typing import Any

SECRET_KEY = "test"
INSTALLED_APPS = ["shop"]
DATABASES: dict[str, dict[str, Any]] = {
    "default": {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]},
}
