"""Why something cannot be saved, in words that can be shown anywhere."""

import re

ESCAPES = re.compile(r"\x1b(\[[0-?]*[ -/]*[@-~]|\][^\x07\x1b]*(\x07|\x1b\\)?|.)?|[\0-\x08\x0b-\x1f\x7f]")
SECRET_NAME = re.compile(
    "TOKEN(?!I[SZ])|SECRET|PASSW|PASSPHRASE|CREDENTIAL|PRIVATE|API_?KEY|ACCESS_?KEY|AUTH(?!OR_)|COOKIE|_PAT$"
    "|_KEY$|_PWD$|DSN|CONNECTION_?STRING|DATABASE_URL|WEBHOOK", re.I)
SECRET_VALUE = re.compile(
    r"://[^/@\s:]*:[^/@\s]+@|PRIVATE KEY|^eyJ"
    r"|\b(gh[pousr]_|github_pat_|sk-|xox[abprs]-|AKIA|ASIA|hf_|glpat-)\w{8}")

capture_errors = {}    # setting -> why its latest capture failed; saved, and reported by the restore
restore_notes = set()  # notices about objects that were not restored exactly


class Unsaveable(Exception):
    """Its text is the reason that the user is told."""


class SaveTooLarge(Exception):
    """The save was abandoned. The next one includes its changes."""


def is_interrupt(error: BaseException | None) -> bool:
    """Returns whether an interrupt has ended a program. Lightning catches it, and calls sys.exit(1)."""
    if isinstance(error, SystemExit):
        error = error.__context__
    return isinstance(error, KeyboardInterrupt)


def readable(text):
    """Without colours and other control codes, which exceptions may have and some pages show as they are."""
    return ESCAPES.sub("", text)


def capture_setting(name, read, *args):
    """read(*args), or None if it fails. The failure is recorded and does not affect other settings."""
    try:
        value = read(*args)
    except Exception as e:
        capture_errors[name] = readable(f"{type(e).__name__}: {e}").partition("\n")[0][:200]
        return None
    capture_errors.pop(name, None)
    return value
