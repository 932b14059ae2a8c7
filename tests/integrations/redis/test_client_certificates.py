"""A connection reads its client certificate again when it reconnects."""

import subprocess

import pytest

from holon_actors.integrations.redis.connection import connect, disconnect


def issue_certificate(path, name):
    key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes"]
    files = ["-keyout", path.with_suffix(".key"), "-out", path]
    subprocess.run(["openssl", "req", "-x509", *key, *files, "-subj", f"/CN={name}"], check=True)


@pytest.mark.parametrize(("keeps_key", "name"), [(True, "renewed"), (False, "first")])
async def test_a_renewed_certificate_is_loaded_if_its_key_can_be_read(tmp_path, keeps_key, name):
    path = tmp_path / "client.pem"
    key = path.with_suffix(".key")
    issue_certificate(path, "first")
    # The certificate is also the authority, because a context lists only those.
    files = f"ssl_certfile={path}&ssl_keyfile={key}&ssl_ca_certs={path}"
    client = connect(f"rediss://127.0.0.1:1?{files}", "consumer")
    connection = client.connection_pool.make_connection()
    connection.ssl_context.get()

    issue_certificate(path, "renewed")
    if not keeps_key:
        key.unlink()
    await connection.disconnect()

    subjects = [loaded["subject"] for loaded in connection.ssl_context.get().get_ca_certs()]
    assert ((("commonName", name),),) in subjects
    await disconnect(client)
