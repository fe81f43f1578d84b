"""Tells a continued run's harmless verification from its other notices. A difference is not harmless."""

import re

HARMLESS = re.compile(r"(reitos: )?(Verified: |Not verified[:,] )")


def verifications_in(lines):
    return [line for line in lines if HARMLESS.match(line)]


def other_lines(lines):
    return [line for line in lines if not HARMLESS.match(line)]
