"""`manage.py demo`."""

import signal
import subprocess
import sys

from django.core.management import BaseCommand, call_command
from django.core.servers import basehttp
from django.core.wsgi import get_wsgi_application
from shop.models import Tenant


class Command(BaseCommand):
    help = "Create the database with two tenants, and run the web server and a worker."

    def add_arguments(self, parser):
        parser.add_argument("--port", type=int, default=8000)

    def handle(self, port, **options):
        call_command("migrate", verbosity=0)
        for slug in ("acme", "globex"):
            inbox = f"http://127.0.0.1:{port}/{slug}/inbox"
            tenant, _ = Tenant.objects.update_or_create({"webhook_url": inbox}, slug=slug)
            tenant.products.get_or_create(name="anvil", defaults={"cents": 2500, "stock": 3})

        for number in (signal.SIGTERM, signal.SIGHUP):
            signal.signal(number, signal.default_int_handler)
        command = [sys.executable, sys.argv[0], "holon_worker"]
        with subprocess.Popen(command, process_group=0) as worker:  # noqa: S603
            try:
                print(f"The shop is at http://127.0.0.1:{port}/", flush=True)
                basehttp.run("127.0.0.1", port, get_wsgi_application(), threading=True)
            except KeyboardInterrupt:
                pass  # the usual way to stop
            finally:
                worker.terminate()
