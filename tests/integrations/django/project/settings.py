"""LEDGER_DATABASE is the URL of a PostgreSQL database, or the path of a SQLite file."""

import os
from urllib.parse import urlsplit

SECRET_KEY = "test"
ALLOWED_HOSTS = ["127.0.0.1"]
ROOT_URLCONF = "ledger.views"
DEFAULT_AUTO_FIELD = "django.db.models.AutoField"
INSTALLED_APPS = ["ledger", "holon_actors.integrations.django"]
TASKS = {
    "default": {
        "BACKEND": "holon_actors.integrations.django.Backend",
        "QUEUES": ["default", "mail"],
    },
}
LOGGING = {
    "version": 1,
    "formatters": {"plain": {"format": "%(levelname)s %(name)s %(message)s"}},
    "handlers": {"stderr": {"class": "logging.StreamHandler", "formatter": "plain"}},
    "root": {"handlers": ["stderr"]},
    "disable_existing_loggers": False,
}

url = urlsplit(os.environ["LEDGER_DATABASE"])
if url.scheme:
    database = {
        "ENGINE": "django.db.backends.postgresql",
        "NAME": url.path[1:],
        "USER": url.username,
        "PASSWORD": url.password,
        "HOST": url.hostname,
        "PORT": url.port,
        "OPTIONS": {"application_name": "the ledger", "server_side_binding": False},
    }
else:
    database = {"ENGINE": "django.db.backends.sqlite3", "NAME": url.path}
    database["OPTIONS"] = {"transaction_mode": "IMMEDIATE", "timeout": 30}
DATABASES = {"default": database}
