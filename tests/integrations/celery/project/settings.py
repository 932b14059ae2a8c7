"""The shop's settings for Django."""

import os
from urllib.parse import urlsplit

SECRET_KEY = "test"
INSTALLED_APPS = ["shop", "holon_actors.integrations.django"]
CELERY_BROKER_URL = "memory://"
CELERY_RESULT_BACKEND = "cache+memory://"

url = urlsplit(os.environ["SHOP_DATABASE"])
if url.scheme:
    database = {"ENGINE": "django.db.backends.postgresql", "NAME": url.path[1:], "PORT": url.port}
    database |= {"USER": url.username, "PASSWORD": url.password, "HOST": url.hostname}
else:
    database = {"ENGINE": "django.db.backends.sqlite3", "NAME": f"{url.path}.django"}
    database["OPTIONS"] = {"transaction_mode": "IMMEDIATE"}
    HOLON = {"STORE": url.path}
DATABASES = {"default": database}
