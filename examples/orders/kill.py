"""Kill a random process of the shop every second, until `run.py` exits.

`kill.py 3` stops after three kills.
"""

import itertools
import json
import os
import random
import signal
import sys
import time

from run import PARTS

print("waiting for the shop", flush=True)
while not PARTS.exists():  # the servers take a while to start
    time.sleep(0.1)

for _ in range(int(sys.argv[1])) if len(sys.argv) > 1 else itertools.count():
    time.sleep(1.0)
    try:
        parts = json.loads(PARTS.read_text())
    except FileNotFoundError:  # run.py has exited
        break
    name, pid = random.choice([*parts.items()])  # noqa: S311
    try:
        os.kill(pid, signal.SIGKILL)
    except ProcessLookupError:  # the process is being restarted
        continue
    print(f"killed {name}", flush=True)
