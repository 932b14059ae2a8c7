"""On the `PYTHONPATH`, this makes Linux look like macOS to Holon, in every process.

It removes the names that only Linux has, hides `/proc` and `/sys`, and gives local datagram sockets
the limits of macOS. Other differences of the kernel stay unseen.
"""

import asyncio  # noqa: F401
import ctypes  # noqa: F401
import errno
import fcntl
import os
import resource
import select
import selectors
import signal
import socket
import sys
import sysconfig
import time
import urllib.request  # noqa: F401

import psutil  # noqa: F401

# The unused imports above, and this call, would look for parts of macOS once the platform changes.
sysconfig.get_config_vars()
sys.platform = "darwin"
selectors.DefaultSelector = selectors.PollSelector
os.process_cpu_count = os.cpu_count  # That of Linux calls `sched_getaffinity`.

ONLY_ON_LINUX = {
    os: "sched_getaffinity sched_setaffinity memfd_create pidfd_open eventfd pipe2 fdatasync"
    " posix_fadvise posix_fallocate getrandom splice copy_file_range O_DIRECT O_PATH",
    signal: "SIGRTMIN SIGRTMAX pidfd_send_signal sigtimedwait sigwaitinfo",
    socket: "SO_PEERCRED TCP_INFO TCP_KEEPIDLE TCP_CORK TCP_QUICKACK TCP_USER_TIMEOUT MSG_MORE",
    select: "epoll",
    fcntl: "F_OFD_GETLK F_SETPIPE_SZ",
    resource: "prlimit RUSAGE_THREAD",
    time: "pthread_getcpuclockid CLOCK_BOOTTIME",
}
for module, names in ONLY_ON_LINUX.items():
    for name in names.split():
        vars(module).pop(name, None)


def hide_kernel_files(event, arguments):
    if event not in ("open", "os.listdir", "os.scandir"):
        return
    path = str(arguments[0])
    # psutil has its own code for macOS, but here it needs these files.
    if path.startswith(("/proc/", "/sys/")) and "psutil" not in sys._getframe(1).f_code.co_filename:
        raise FileNotFoundError(errno.ENOENT, "No such file or directory", path)


sys.addaudithook(hide_kernel_files)
linux_send = socket.socket.send


def send(self, data, flags=0):
    """A full datagram socket does not block its sender."""
    if self.family != socket.AF_UNIX or self.type != socket.SOCK_DGRAM:
        return linux_send(self, data, flags)
    try:
        return linux_send(self, data, flags | socket.MSG_DONTWAIT)
    except BlockingIOError:
        raise OSError(errno.ENOBUFS, "No buffer space available") from None


socket.socket.send = send
