"""A Celery application, which runs with Django if DJANGO_SETTINGS_MODULE is set."""
