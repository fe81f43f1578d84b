"""Has a kernel rehearse a savepoint with all of its variables. It needs ENVIRONMENT."""

import json
from pathlib import Path

from waiting import code_setting_timers, scaled, wait_until

ENVIRONMENT = {"REITOS_STATE_AUTOSAVE": "1", "REITOS_PRELOAD": "json"}
LOOP = f"""{code_setting_timers(rehearsal_after_s=0)}
import os as _os, time as _time
while not _os.path.exists("stop"):
    _time.sleep(0.05)"""


def await_verdict(data):
    """Returns the outcome of the rehearsal of LOOP. `why` names a variable that has not loaded."""
    def find():
        verdicts = [json.loads(file.read_text()) for file in Path(data).glob("protection/" + "?" * 16)]
        return [each for each in verdicts if each["version"]]

    [verdict] = wait_until(find, "the rehearsal", scaled(300))
    return verdict["state"], verdict["why"]["text"]
