"""Compare the variables of two kernels, as describe.py describes them."""

import re

from daemon import REPO

DESCRIBE_WITH = (
    "print(__import__('json').dumps((lambda d: [d['names'], d['memory']])(__import__('runpy').run_path("
    f"{str(REPO / 'tests/lib/describe.py')!r})['describe'](globals(), %s))))")
DESCRIBE = DESCRIBE_WITH % "skip=%r"
NOT_SAVED = re.compile(r"^  (\S.*?) is not saved: (.*)$", re.M)


def difference(a, b):
    """Names that are not the same, as they are described; and who shares memory."""
    names = {n: (a[0].get(n), b[0].get(n)) for n in a[0].keys() | b[0].keys() if a[0].get(n) != b[0].get(n)}
    return names or a[1] != b[1] and (a[1], b[1])
