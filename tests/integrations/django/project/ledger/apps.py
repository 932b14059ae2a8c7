from django.apps import AppConfig


class LedgerConfig(AppConfig):
    name = "ledger"

    def ready(self):
        import ledger.tasks  # noqa: F401  # so that `gunicorn --preload` restarts quickly
