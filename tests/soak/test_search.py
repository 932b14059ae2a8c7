"""examples/search runs on PostgreSQL with two servers and two workers, under queries and uploads,
while processes are killed and redeployed.

One server and one worker run until the uploads end, so that a leak has the time to show. Then they
are killed too. `make soak` runs this for ten minutes, and `HOLON_SOAK_SECONDS=60` sets another
time.
"""

from __future__ import annotations

import asyncio
import itertools
import json
import os
import random
import sqlite3
import sys
import time
from asyncio.subprocess import PIPE, Process
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import closing, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import httpx
import psutil
import pytest

from holon_actors.durable import DurableEngine
from tests.examples.served_search import API
from tests.support.soak import SOAK

SECONDS = float(os.environ.get("HOLON_SOAK_SECONDS") or (600 if SOAK > 1 else 30 * SOAK))
USERS = [f"user{number}" for number in range(50)]
FILES = 5  # in each directory
PATIENCE_S = 120.0
GROWTH_MAX = 10 * 1024 * 1024  # the call log and the sessions fill up, and growth is about 3 MB
LONG_LIVED, SHORT_LIVED = ("server-a", "worker-a"), ("server-b", "worker-b")

pytestmark = [
    pytest.mark.services("postgres"),
    pytest.mark.skipif(not SECONDS, reason="only in `make soak`"),
    pytest.mark.full,
]


class Deployment:
    """The four processes."""

    def __init__(self, directory: Path, store: str) -> None:
        self.directory, self.store = directory, store
        self.running: dict[str, Process] = {}
        self.urls: dict[str, str] = {}
        self.started: list[Process] = []
        self.faults: Counter[str] = Counter()

    async def start(self, name: str) -> None:
        variables = {key: value for key, value in os.environ.items() if not key.startswith("HOLON")}
        variables |= {
            "HOLON_STORE": self.store,
            "SEARCH_DATABASE": str(self.directory / "search.db"),
            "SEARCH_FILES": str(self.directory / "files"),
            "SEARCH_MODEL": "lexical",
            "SEARCH_TOKENS": ",".join(f"{user}:{user}" for user in USERS),
        }
        is_server = name.startswith("server")
        role = (
            ["serve", "--http=0", f"--authenticate={API}:authenticate"] if is_server else ["worker"]
        )
        command = sys.executable, "-m", "holon_actors", *role, API.with_name("jobs.py"), "--json"
        with (self.directory / "errors.log").open("a") as log:
            process = await asyncio.create_subprocess_exec(
                *command, env=variables, stdout=PIPE, stderr=log
            )
        self.started.append(process)
        assert process.stdout is not None
        line = await process.stdout.readline()
        assert line, self.errors()
        self.running[name] = process
        if is_server:
            self.urls[name] = json.loads(line)["http"]

    async def kill(self, name: str) -> None:
        assert self.running[name].returncode is None, self.errors()
        self.running[name].kill()
        await self.running[name].wait()
        self.faults["kills"] += 1
        await self.start(name)

    async def redeploy(self, name: str) -> None:
        old = self.running[name]
        await self.start(name)
        old.terminate()
        assert await old.wait() == 0, self.errors()
        self.faults["redeploys"] += 1

    def memory(self) -> dict[tuple[str, int], int]:
        """Return the resident bytes of the long-lived processes and of their children."""
        parents = {name: psutil.Process(self.running[name].pid) for name in LONG_LIVED}
        return {
            (name, each.pid): each.memory_info().rss
            for name, parent in parents.items()
            for each in (parent, *parent.children(recursive=True))
        }

    def errors(self) -> str:
        return (self.directory / "errors.log").read_text()


@dataclass(frozen=True)
class Upload:
    user: str
    name: str
    files: int

    @property
    def words(self) -> str:
        return " ".join(f"{self.name}{letter}" for letter in "abcd")  # words may share a hash

    @property
    def texts(self) -> list[str]:
        return [f"{self.words} part{number}" for number in range(self.files)]


class Clients:
    """Users who try another server if a request gets no response, or a 503."""

    def __init__(self, deployment: Deployment, http: httpx.AsyncClient) -> None:
        self.deployment, self.http = deployment, http
        self.random = random.Random(1)
        self.numbers = itertools.count()
        self.accepted: list[Upload] = []
        self.stored: list[Upload] = []  # those that have to be searchable already
        self.jobs: list[tuple[Upload, str]] = []
        self.queries = self.retries = 0

    async def request(self, user: str, route: str, key: str = "", **options: Any) -> Any:
        method, path = route.split()
        headers = {"Authorization": f"Bearer {user}"} | ({"Idempotency-Key": key} if key else {})
        async with asyncio.timeout(PATIENCE_S):
            while True:
                url = self.random.choice(list(self.deployment.urls.values())) + path
                with suppress(httpx.NetworkError, httpx.RemoteProtocolError):
                    response = await self.http.request(method, url, headers=headers, **options)
                    if response.status_code != 503:
                        assert response.is_success, (route, response.status_code, response.text)
                        return response.json()
                self.retries += 1
                await asyncio.sleep(0.1)

    def new_upload(self, files: int) -> Upload:
        return Upload(self.random.choice(USERS), f"upload{next(self.numbers)}", files)

    def new_directory(self) -> Upload:
        upload = self.new_upload(FILES)
        (path := self.deployment.directory / "files" / upload.user / upload.name).mkdir(
            parents=True
        )
        for number, text in enumerate(upload.texts):
            (path / f"{number}.txt").write_text(text)
        return upload

    async def upload_file(self) -> None:
        upload = self.new_upload(1)
        file = upload.name, upload.texts[0].encode()
        await self.request(upload.user, "POST /documents", files={"file": file})
        self.accepted.append(upload)
        self.stored.append(upload)

    async def ingest(self) -> None:
        upload = self.new_directory()
        job = await self.request(upload.user, "POST /ingest", upload.name, json=upload.name)
        self.accepted.append(upload)
        self.jobs.append((upload, job["id"]))

    async def enqueue(self) -> None:
        upload = self.new_directory()
        await self.request(upload.user, "POST /session/ingestions", json=upload.name)
        self.accepted.append(upload)

    async def query(self) -> None:
        if self.stored:
            await self.find_once(self.random.choice(self.stored))
            self.queries += 1

    async def find_once(self, upload: Upload) -> None:
        query = {"text": upload.words, "limit": 4 * FILES}
        hits = await self.request(upload.user, "GET /search", params=query)
        assert sorted(hit["text"] for hit in hits if upload.words in hit["text"]) == upload.texts

    async def run(self, stop: asyncio.Event) -> None:
        async def repeat(action: Any, pause_s: float) -> None:
            while not stop.is_set():
                await action()
                await asyncio.sleep(self.random.uniform(0, 2 * pause_s))

        async with asyncio.TaskGroup() as group:
            group.create_task(repeat(self.query, 0.2))
            for action in (self.upload_file, self.ingest, self.enqueue):
                group.create_task(repeat(action, 1.0))

    async def wait_for_sessions(self) -> None:
        for user in USERS:
            while True:
                session = await self.request(user, "GET /session")
                statuses = {each["status"] for each in session["ingestions"]}
                if not session["waiting"] and "running" not in statuses:
                    break
                await asyncio.sleep(0.2)
            assert statuses <= {"done"}, session


@pytest.fixture
async def deployment(tmp_path: Path, postgres_url: str) -> AsyncIterator[Deployment]:
    deployed = Deployment(tmp_path, postgres_url)
    try:
        for name in (*LONG_LIVED, *SHORT_LIVED):
            await deployed.start(name)
        yield deployed
    finally:
        for process in deployed.started:
            if process.returncode is None:
                process.kill()
            await process.communicate()


async def disturb(deployment: Deployment, clients: Clients, seconds: float) -> None:
    clock = asyncio.get_running_loop().time
    end = clock() + seconds
    faults = itertools.cycle(itertools.product((deployment.kill, deployment.redeploy), SHORT_LIVED))
    while clock() < end:
        await asyncio.sleep(clients.random.uniform(2, 10))
        for _ in range(4):  # so that the fault finds jobs in flight
            await clients.ingest()
        fault, name = next(faults)
        await fault(name)


@pytest.mark.timeout(600 + 2 * SECONDS)
async def test_every_accepted_upload_is_searchable_once_and_memory_is_flat(
    deployment: Deployment,
) -> None:
    async with httpx.AsyncClient(timeout=PATIENCE_S, trust_env=False) as http:
        clients, stop = Clients(deployment, http), asyncio.Event()
        async with asyncio.TaskGroup() as group:
            group.create_task(clients.run(stop))
            await disturb(deployment, clients, SECONDS * 0.3)
            before = deployment.memory()
            await disturb(deployment, clients, SECONDS * 0.7)
            after = deployment.memory()
            for name in LONG_LIVED:
                await deployment.kill(name)
            stop.set()
        stopped_at = time.monotonic()

        async with asyncio.timeout(PATIENCE_S), DurableEngine(deployment.store) as store:
            await clients.wait_for_sessions()
            for _, job in clients.jobs:
                assert await store.job(job) == {"documents": FILES, "passages": FILES}
            jobs = await store.jobs(100_000, flow="ingest")
        settled_s = time.monotonic() - stopped_at
        for upload in clients.accepted:
            await clients.find_once(upload)

    files = sum(upload.files for upload in clients.accepted)
    growth = {key: after[key] - before[key] for key in before.keys() & after.keys()}
    print(  # noqa: T201
        f"{len(clients.accepted)} uploads of {files} files, {clients.queries} queries,",
        f"{clients.retries} requests retried, {dict(deployment.faults)},",
        f"{len(jobs)} jobs, {sum(job.retries for job in jobs)} steps retried,",
        f"all done {settled_s:.0f} s after the last upload,",
        f"growth in KB: { {key: size // 1024 for key, size in sorted(growth.items())} }",
    )
    assert {job.status for job in jobs} == {"done"}
    with closing(sqlite3.connect(deployment.directory / "search.db")) as db:
        for table in ("documents", "passages"):
            assert db.execute(f"select count(*) from {table}").fetchone() == (files,)
    assert max(growth.values()) < GROWTH_MAX
    assert len(after) <= len(before) + 4 * len(LONG_LIVED)  # worker processes start on demand
    assert "Traceback" not in deployment.errors()
