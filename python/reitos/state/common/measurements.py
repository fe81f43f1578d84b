"""Tells by its name whether a value measures the machine, and so differs whenever a step is repeated.

A tracker keeps the first attempt's reading of such a metric, and the witness does not compare it. The witness
also follows the clocks that the user's code reads (witness/volatile.py), but what a library has measured shows
only in its name or unit.
"""

import re

# Search it in a name or in a line of text. Only whole words count, so `sentiment` and `member` are results. So
# is `time_loss`, because the word must end the name or its section, except for units and similar qualifiers.
MEASUREMENT = re.compile(r"""
    ( (?<![A-Za-z]) | (?<=[a-z])(?=[A-Z]) )
    (?i: (run|wall|date|up)?time(r|stamp)? | timing | sec(ond)? | ms | elapsed | duration | latency | eta
       | speed | throughput | mfu | [fst]ps | mem(ory)? | util(ization)? | pid | tmp(\w{8})? | t_start )
    (?i: _? ( s | [mun]s | [kmg]i?b | bytes | percent | avg | mean | min | max | peak | total | taken | spent
            | used | usage | alloc(ated)? | reserved | free | left | remaining | per_\w+ ) )*
    (?![\w-])
    | (/|\d[ ]?|_per_)s\b  # as in "it/s"
    | (?<![\w'])t\b  # the seconds of an episode in Gymnasium
""", re.VERBOSE)
AMBIGUOUS = re.compile(r"speed|eta|t$", re.IGNORECASE)  # these also name what a program simulates


def is_timing(name: str) -> bool:
    """Returns whether the name is surely that of a measurement, whose other value may be dropped."""
    return any(not AMBIGUOUS.match(found[0]) for found in MEASUREMENT.finditer(name))
