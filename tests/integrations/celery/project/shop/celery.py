"""SHOP_DATABASE is the address of the database, and SHOP_SETTINGS has further settings as JSON."""

import json
import os

from celery import Celery

from holon_actors.integrations.celery import use_holon

app = Celery("shop", include=["shop.tasks"])
if "DJANGO_SETTINGS_MODULE" in os.environ:
    app.config_from_object("django.conf:settings", namespace="CELERY")
    use_holon(app, transactional="SHOP_PUBLISHES_AT_ONCE" not in os.environ)
else:
    use_holon(app, store=os.environ["SHOP_DATABASE"])
app.conf.update(json.loads(os.environ["SHOP_SETTINGS"]))
