"""Certificates for tests, made by openssl: of an authority, a server and a client."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

import pytest

__all__ = ["issue_certificate", "make_certificates"]


def make_certificates(folder: Path) -> None:
    """Write `NAME.pem` and `NAME.key` for ca, server and client."""
    if shutil.which("openssl") is None:
        pytest.skip("needs openssl")
    _request(folder, "ca", "-subj", "/CN=test authority", "-addext", "keyUsage=keyCertSign")
    issue_certificate(folder, "server", "/CN=localhost", "-addext", "subjectAltName=IP:127.0.0.1")
    issue_certificate(folder, "client", "/CN=caller")


def issue_certificate(folder: Path, name: str, subject: str, *options: str) -> None:
    """Write `NAME.pem` and `NAME.key`, signed by the authority in the folder."""
    issued_by = "-CA", str(folder / "ca.pem"), "-CAkey", str(folder / "ca.key")
    _request(
        folder, name, "-subj", subject, "-addext", "basicConstraints=CA:FALSE", *options, *issued_by
    )


def _request(folder: Path, name: str, *options: str) -> None:
    key = "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes"
    files = "-keyout", str(folder / f"{name}.key"), "-out", str(folder / f"{name}.pem")
    command = ["openssl", "req", "-x509", "-days", "2", *key, *files, *options]
    subprocess.run(command, check=True, capture_output=True)
