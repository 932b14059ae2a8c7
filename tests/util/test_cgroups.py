"""The limits of a container, from copies of the files that the kernel shows there."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from holon_actors.util.cgroups import available_cores, cpu_quota, memory_quota


def files(root: Path, contents: dict[str, str]) -> Path:
    for name, text in contents.items():
        path = root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(f"{text}\n")
    return root


@pytest.mark.parametrize(
    ("contents", "cores", "memory"),
    [
        ({}, None, None),
        (
            {
                "proc/self/cgroup": "0::/",
                "sys/fs/cgroup/cpu.max": "50000 100000",
                "sys/fs/cgroup/memory.max": "536870912",
            },
            0.5,
            2**29,
        ),
        (
            {
                "proc/self/cgroup": "0::/pod/box",
                "sys/fs/cgroup/pod/cpu.max": "150000 100000",
                "sys/fs/cgroup/pod/box/cpu.max": "max 100000",
                "sys/fs/cgroup/pod/memory.max": "1000",
                "sys/fs/cgroup/pod/box/memory.max": "2000",
            },
            1.5,
            1000,
        ),
        (
            {
                "proc/self/cgroup": "4:memory:/docker/x\n1:cpu,cpuacct:/docker/x\n0::/",
                "sys/fs/cgroup/cpu,cpuacct/cpu.cfs_quota_us": "200000",
                "sys/fs/cgroup/cpu,cpuacct/cpu.cfs_period_us": "100000",
                "sys/fs/cgroup/memory/memory.limit_in_bytes": "4096",
            },
            2.0,
            4096,
        ),
        (
            {
                "proc/self/cgroup": "4:memory:/\n1:cpu:/",
                "sys/fs/cgroup/cpu/cpu.cfs_quota_us": "-1",
                "sys/fs/cgroup/cpu/cpu.cfs_period_us": "100000",
                "sys/fs/cgroup/memory/memory.limit_in_bytes": "9223372036854771712",
            },
            None,
            None,
        ),
    ],
    ids=["none", "container", "nested", "version-1", "version-1-unlimited"],
)
def test_the_lowest_limit_counts(
    tmp_path: Path, contents: dict[str, str], cores: float | None, memory: int | None
) -> None:
    root = files(tmp_path, contents)
    assert (cpu_quota(root), memory_quota(root)) == (cores, memory)


def test_a_quota_lowers_the_number_of_cores(tmp_path: Path) -> None:
    usable = available_cores(tmp_path)
    assert 1 <= usable <= (os.cpu_count() or 1)
    files(tmp_path, {"proc/self/cgroup": "0::/", "sys/fs/cgroup/cpu.max": "25000 100000"})
    assert available_cores(tmp_path) == 0.25
