"""Settings for development. The shop uses PostgreSQL if SHOP_DATABASE is the URL of a database."""

import os
from pathlib import Path

DEBUG = True
SECRET_KEY = "only for this example"  # noqa: S105
ROOT_URLCONF = "config.urls"
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
MIDDLEWARE = ["django.middleware.csrf.CsrfViewMiddleware"]
TEMPLATES = [{"BACKEND": "django.template.backends.django.DjangoTemplates", "APP_DIRS": True}]
EMAIL_BACKEND = "django.core.mail.backends.console.EmailBackend"
INSTALLED_APPS = ["shop"]

INSTALLED_APPS += ["holon_actors.integrations.django"]
TASKS = {"default": {"BACKEND": "holon_actors.integrations.django.Backend"}}  # only for @task

if url := os.environ.get("SHOP_DATABASE"):
    from psycopg.conninfo import conninfo_to_dict

    options = conninfo_to_dict(url)
    database = {"ENGINE": "django.db.backends.postgresql", "NAME": options.pop("dbname")}
else:
    options = {"transaction_mode": "IMMEDIATE"}  # writers wait for each other
    file = Path(__file__).parents[1] / "shop.sqlite3"
    database = {"ENGINE": "django.db.backends.sqlite3", "NAME": file}
DATABASES = {"default": {**database, "OPTIONS": options}}
