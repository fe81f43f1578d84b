"""Tells which of a tracker's metrics measure the machine, and so differ whenever a step is repeated."""

import re

# A tracker that has such a metric for a step keeps the first attempt's reading. The words must end the name or
# be its section, so that `time_loss` and `sentiment` remain results.
TIMING = re.compile(r"(^|[\W_])((run)?time|sec(ond)?s?|ms|elapsed|duration|throughput|mfu)($|/)", re.IGNORECASE)
