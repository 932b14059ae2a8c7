"""Kill parts of the shop that `run.py` has started, one each second, until there are none.

`kill.py 3` kills three.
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
while not PARTS.exists():  # its servers take a while
    time.sleep(0.1)

for _ in range(int(sys.argv[1])) if len(sys.argv) > 1 else itertools.count():
    time.sleep(1.0)
    try:
        parts = json.loads(PARTS.read_text())
    except FileNotFoundError:  # the shop has closed
        break
    name, pid = random.choice([*parts.items()])  # noqa: S311
    try:
        os.kill(pid, signal.SIGKILL)
    except ProcessLookupError:  # it is just starting again
        continue
    print(f"killed {name}", flush=True)
