"""Runs a command as systemd does under `RestrictAddressFamilies`, with the same libseccomp.

Usage: python restrict_families.py "AF_INET AF_UNIX" PROGRAM [ARGUMENT...]
"""

import ctypes
import errno
import os
import socket
import sys

# These are from seccomp.h.
ACTION_ALLOW = 0x7FFF0000
ACTION_ERRNO = 0x00050000
COMPARE_EQUAL = 4

FAMILIES = range(64)  # Linux has fewer.


class Comparison(ctypes.Structure):
    _fields_ = (
        ("argument", ctypes.c_uint),
        ("operator", ctypes.c_int),
        ("value", ctypes.c_uint64),
        ("unused", ctypes.c_uint64),
    )


def restrict_families(allowed: set[int]) -> None:
    seccomp = ctypes.CDLL("libseccomp.so.2")
    seccomp.seccomp_init.restype = ctypes.c_void_p
    rules = ctypes.c_void_p(seccomp.seccomp_init(ACTION_ALLOW))
    socket_call = seccomp.seccomp_syscall_resolve_name(b"socket")
    refusal = ACTION_ERRNO | errno.EAFNOSUPPORT
    for family in set(FAMILIES) - allowed:
        is_family = ctypes.byref(Comparison(0, COMPARE_EQUAL, family))
        assert seccomp.seccomp_rule_add_array(rules, refusal, socket_call, 1, is_family) == 0
    assert seccomp.seccomp_load(rules) == 0


if __name__ == "__main__":
    _, names, *command = sys.argv
    restrict_families({getattr(socket, name) for name in names.split()})
    os.execv(command[0], command)
