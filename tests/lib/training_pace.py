"""Makes a tiny model train for minutes. Its files are in .cache, which is not rewound."""

import time
from pathlib import Path

TICKS, PAUSE = Path(".cache/.ticks"), Path(".cache/pause")


def tick(*_, **__):
    with TICKS.open("a") as ticks:
        ticks.write("x")
    time.sleep(float(PAUSE.read_text()))
