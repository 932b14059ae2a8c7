# An image with the `holon` command: `docker build -t holon .`
# If your flows need other packages, add a layer: FROM holon, then COPY and RUN pip install.

FROM python:3.15-slim AS build
WORKDIR /source
COPY pyproject.toml README.md LICENSE ./
COPY transports transports
COPY holon_actors holon_actors
# The extras are those that the serving commands and their options need.
RUN python -m venv /opt/holon \
    && /opt/holon/bin/pip install --no-cache-dir ".[raft,mesh,http,grpc,kafka,redis,postgres,viz,yaml,fast]"

FROM python:3.15-slim
# The base image has no bytecode for the standard library, and the user below cannot write any.
# Without this step, every start would compile those modules again.
RUN python -m compileall -q /usr/local/lib
COPY --from=build /opt/holon /opt/holon
# /data is a mount point: a new volume inherits the owner of this directory.
RUN useradd --uid 10001 --create-home holon \
    && install --directory --owner=holon --group=holon /data
ENV PATH=/opt/holon/bin:$PATH \
    PYTHONUNBUFFERED=1
USER 10001:10001
WORKDIR /home/holon
# Exec form, without a shell, so that SIGTERM reaches `holon` and starts a graceful shutdown.
# Process 1 misses a signal that comes while Python starts. So pass `--init` to `docker run`, and
# give a pod `shareProcessNamespace: true`.
ENTRYPOINT ["holon"]
CMD ["--help"]
