"""Kills a host of actors, parts of a cluster and then a server, and shows that no work is lost.

make demo
"""

import json
import os
import re
import secrets
import signal
import sqlite3
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from tempfile import TemporaryDirectory
from textwrap import shorten
from typing import Any
from urllib.parse import urlencode, urlsplit

import psutil
from demo_cluster import DemoFailed, show_cluster, variables_for
from demo_keyed import show_keyed_actors

from holon_actors.blocking import DurableEngine
from holon_actors.cli.output.progress import ProgressBar
from holon_actors.errors import HolonError

MANUAL = Path(__file__).resolve().parents[1] / "docs"
SOURCE = Path(__file__).resolve().parent / "search" / "src" / "search"
QUERY = "daylight saving: the clocks skip a time"
TOKEN = secrets.token_hex()
TIMEOUT_S = 120

# The evidence does not come from Holon. Python reports each file that the server's processes open,
# and a trigger in the application's database notes each document that is written again.
LOG_READS = """
import os, sys

def log(event, arguments):
    if event == "open" and str(arguments[0]).startswith(os.environ["SEARCH_FILES"]):
        with open(os.environ["DEMO_READS"], "a") as reads:
            reads.write(f"{arguments[0]}\\n")

sys.addaudithook(log)
"""
LOG_REWRITES = """
create table rewrites (name text);
create trigger rewritten after update on documents begin insert into rewrites values (new.name); end
"""


class Server:
    """A `holon serve` process that is ready for requests."""

    def __init__(self, process: subprocess.Popen[bytes]) -> None:
        assert process.stdout is not None
        if not (line := process.stdout.readline()):
            raise DemoFailed("the server did not start")
        self.process = process
        self.url: str = json.loads(line)["http"]

    def request(self, method: str, path: str) -> tuple[int, Any]:
        with closing(HTTPConnection(urlsplit(self.url).netloc, timeout=TIMEOUT_S)) as connection:
            connection.request(method, path, headers={"Authorization": f"Bearer {TOKEN}"})
            response = connection.getresponse()
            body = json.load(response)
        if response.status >= 400:
            raise DemoFailed(f"{method} {path} returned {response.status}: {body}")
        return response.status, body

    def follow(self, job: str, until: Callable[[Any], bool], interval_s: float) -> Any:
        """Poll a job until a condition holds for it, and show its progress on a terminal."""
        deadline = time.monotonic() + TIMEOUT_S
        with progress_bar() as bar:
            while not until(state := self.request("GET", f"/jobs/{job}")[1]):
                if time.monotonic() > deadline:
                    raise DemoFailed(f"the job took more than {TIMEOUT_S} s")
                bar.report(state["progress"])
                time.sleep(interval_s)
        return state


@contextmanager
def progress_bar() -> Iterator[ProgressBar]:
    bar = ProgressBar("   ingest", None)
    try:
        if sys.stderr.isatty():
            bar.show()
        yield bar
    finally:
        bar.hide()


@contextmanager
def serving(directory: Path) -> Iterator[Server]:
    """Start the application. At the end, kill it and its worker processes with SIGKILL."""
    variables = variables_for(directory) | {
        "SEARCH_DATABASE": str(directory / "search.db"),
        "SEARCH_FILES": str(directory / "files"),
        "SEARCH_MODEL": "lexical",
        "SEARCH_TOKENS": f"ada:{TOKEN}",
        "DEMO_READS": str(directory / "reads.log"),
        "PYTHONPATH": os.pathsep.join(filter(None, [str(directory), os.getenv("PYTHONPATH")])),
    }
    command = [sys.executable, "-m", "holon_actors", "serve", str(SOURCE / "jobs.py"), "--json"]
    command += ["--http=0", "--store=jobs.db", f"--authenticate={SOURCE / 'api.py'}:authenticate"]
    with (
        (directory / "server.log").open("a") as log,
        subprocess.Popen(  # noqa: S603
            command, cwd=directory, env=variables, stdout=subprocess.PIPE, stderr=log
        ) as process,
    ):
        try:
            yield Server(process)
        finally:
            for each in psutil.Process().children(recursive=True):
                with suppress(psutil.NoSuchProcess):
                    each.kill()


def prepare(directory: Path) -> int:
    """Write each section of the manual into a file, and return the number of files."""
    (directory / "sitecustomize.py").write_text(LOG_READS)
    (directory / "reads.log").touch()
    home = directory / "files" / "ada"
    for page in MANUAL.glob("*.md"):
        (home / page.stem).mkdir(parents=True)
        for section in re.split(rb"\n(?=##+ )", page.read_bytes()):
            title = b"-".join(re.findall(rb"\w+", section.partition(b"\n")[0].lower())).decode()
            with (home / page.stem / f"{title}.md").open("ab") as file:
                file.write(section)
    return len(list(home.glob("*/*.md")))


def reads(directory: Path) -> list[str]:
    return (directory / "reads.log").read_text().splitlines()


def finished_steps(directory: Path, job: str) -> int:
    """Return the number of files whose step the store has recorded as done."""
    with DurableEngine(str(directory / "jobs.db")) as store:
        details = store.describe(job)
    if details.info.status != "running":
        raise DemoFailed(f"the job was {details.info.status} when the server was killed")
    return sum(step.name == "index" and step.status == "done" for step in details.steps)


def start_and_kill(directory: Path, files: int) -> str:
    with serving(directory) as server:
        print(f"1. Serve examples/search on SQLite, at {server.url}")
        server.request("GET", "/search?text=anything")  # creates the tables
        with closing(sqlite3.connect(directory / "search.db")) as db:
            db.executescript(LOG_REWRITES)
        print(f"2. Ingest the manual as a durable job: {files} files, one step for each")
        status, job = server.request("POST", "/ingest")
        print(f"   POST /ingest -> {status}, job {job['id']}")
        server.follow(job["id"], lambda _: len(reads(directory)) >= files // 2, 0.02)
    print("3. Kill the server halfway, with SIGKILL")
    return str(job["id"])


def finish(server: Server, job: str) -> None:
    ended = server.follow(job, lambda state: state["status"] not in ("queued", "running"), 0.1)
    if ended["status"] != "done":
        raise DemoFailed(f"the job did not finish: {ended}")
    print(f"   GET /jobs/{job} -> done, {json.dumps(ended['result'])}")


def check(directory: Path, files: int, finished: int, read_before: int) -> None:
    with closing(sqlite3.connect(directory / "search.db")) as db:
        (documents,) = db.execute("select count(*) from documents").fetchone()
        (rewritten,) = db.execute("select count(*) from rewrites").fetchone()
    counts = Counter(reads(directory))
    read_after = counts.total() - read_before
    print(f"   Files left to do: {files - finished}. Opened by the new server: {read_after}.")
    print(f"   Files in the index: {documents} of {files}. Written twice: {rewritten}.")
    if (read_after, len(counts), documents, rewritten) != (files - finished, files, files, 0):
        raise DemoFailed("a file was left out, or done twice")


def show_durable_job(directory: Path) -> None:
    files = prepare(directory)
    job = start_and_kill(directory, files)
    finished, read = finished_steps(directory, job), len(reads(directory))
    print(f"   Files recorded as done: {finished}. Interrupted: {read - finished}.")
    with serving(directory) as server:
        print("4. Start the server again: the job continues by itself")
        finish(server, job)
        check(directory, files, finished, read)
        print(f'5. Search for "{QUERY}"')
        _, hits = server.request("GET", f"/search?{urlencode({'text': QUERY})}")
    best = Path(hits[0]["name"]).relative_to(directory / "files" / "ada")
    print(f"   {best}: {shorten(hits[0]['text'], 70, placeholder=' ...')}")
    print("docs/tutorial.md builds a job like this step by step.")


def show(directory: Path) -> None:
    print("Transfers between accounts survive a kill")
    if os.name == "posix":
        show_keyed_actors(directory)
    else:
        print("   Skipped: a deploy with SIGTERM needs POSIX, as on Linux or macOS.")
    print("\nA cluster loses a worker and its leader")
    if os.name == "posix":
        show_cluster(directory)
    else:
        print("   Skipped: a Raft group on disk needs POSIX, as on Linux or macOS.")
    print("\nA durable job survives a kill")
    show_durable_job(directory)


def main() -> None:
    def stop(number: int, _frame: object) -> None:
        for each in signals:  # a second Ctrl-C must not interrupt the cleanup
            signal.signal(each, signal.SIG_IGN)
        sys.exit(128 + number)

    signals = [signal.SIGINT, signal.SIGTERM]
    if os.name == "posix":
        signals.append(signal.SIGHUP)
    for each in signals:
        signal.signal(each, stop)
    with TemporaryDirectory(prefix="holon-demo-") as name:
        try:
            show(Path(name).resolve())
        except (DemoFailed, HolonError, HTTPException, OSError) as error:
            log = Path(name, "server.log")
            sys.exit(f"{log.read_text() if log.exists() else ''}The demo failed: {error}")


if __name__ == "__main__":
    main()
