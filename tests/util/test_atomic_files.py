"""A file is replaced whole, or not at all."""

import stat
import sys

import pytest

from holon_actors.util.atomic_files import replace_file

posix_only = pytest.mark.skipif(sys.platform == "win32", reason="permissions and links of POSIX")


def test_a_failed_write_leaves_the_old_file_and_no_draft(tmp_path):
    def pieces():
        yield b"half"
        raise OSError("disk full")

    path = tmp_path / "report"
    path.write_bytes(b"old")
    with pytest.raises(OSError, match="disk full"):
        replace_file(path, pieces())
    assert [file.read_bytes() for file in tmp_path.iterdir()] == [b"old"]


@posix_only
@pytest.mark.parametrize(("is_private", "mode"), [(False, 0o640), (True, 0o600)])
def test_a_file_keeps_its_permissions_unless_it_is_private(tmp_path, is_private, mode):
    path = tmp_path / "report"
    path.touch()
    path.chmod(0o640)
    replace_file(path, [b"new"], is_private=is_private)
    assert stat.S_IMODE(path.stat().st_mode) == mode


@posix_only
def test_a_link_stays_and_its_target_is_replaced(tmp_path):
    link = tmp_path / "latest"
    link.symlink_to("report")
    replace_file(link, [b"a", b"b"])
    assert link.is_symlink()
    assert (tmp_path / "report").read_bytes() == b"ab"
