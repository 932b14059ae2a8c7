"""Generate reproducible logs of a busy web server: 40 files with 2 million requests in total.

python examples/cluster/make_logs.py logs
python examples/cluster/make_logs.py logs 400  # the number of files
"""

import random
import sys
from pathlib import Path

PATHS = ["/", "/search", "/basket", "/checkout", "/account", "/images/logo.png"]
OFTEN = [30, 25, 12, 4, 6, 23]
USUAL_MS = {"/": 40, "/search": 220, "/basket": 60, "/checkout": 480, "/account": 90}
LINES = 50_000


def lines(rng: random.Random) -> list[str]:
    found = []
    for path in rng.choices(PATHS, OFTEN, k=LINES):
        took_ms = rng.lognormvariate(0, 0.8) * USUAL_MS.get(path, 3)
        status = 500 if rng.random() < took_ms / 200_000 else 200
        found.append(f"{status} {took_ms:.1f} {path}\n")
    return found


def main(folder: Path, files: int = 40) -> None:
    folder.mkdir(exist_ok=True)
    for number in range(files):
        text = "".join(lines(random.Random(number)))  # noqa: S311
        (folder / f"{number:04}.log").write_text(text)


if __name__ == "__main__":
    main(Path(sys.argv[1]), *map(int, sys.argv[2:]))
