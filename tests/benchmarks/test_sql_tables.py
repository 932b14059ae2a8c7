"""The benchmark of SQL tables runs."""

import pytest

from benchmarks import sql_tables


@pytest.mark.slow
def test_the_keys_of_the_bulk_write_are_filled_and_queried(tmp_path, capsys) -> None:
    for work in ("keys", "fill"):
        sql_tables.main([work, str(tmp_path / "market.db"), "--keys", "1000"])
    assert "the first 20 keys" in capsys.readouterr().out
