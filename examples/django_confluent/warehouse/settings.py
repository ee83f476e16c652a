"""The settings of the warehouse."""

import os

INSTALLED_APPS = ["warehouse"]
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "warehouse.sqlite3"}}
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
USE_I18N = False

KAFKA = os.environ.get("KAFKA_BOOTSTRAP_SERVERS", "localhost:9092")
BUG = os.environ.get("BUG")
"""`auto-commit` or `no-flush` switches a bug on."""
