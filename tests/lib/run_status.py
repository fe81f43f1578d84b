"""Reads what runs publish, and asks them to pause, as docs/internals/formats.md describes."""

import json
import os

from waiting import scaled, wait_until

REQUEST_OFFSET = 32752


def read_all(data):
    """Returns the records, each with its `path`."""
    found = []
    for path in (data / "run-status").glob("[!.]*"):
        try:
            found.append({**json.loads(path.read_bytes().partition(b"\0")[0]), "path": path})
        except ValueError:  # it is being written
            continue
    return found


def notes_of(data):
    """Returns the details that the last attempts have left out of their output, one in each line."""
    return "\n".join(note for record in read_all(data) for note in record.get("notes", ()))


def await_status(data, condition=bool, **fields):
    """Returns the first record that has these fields and meets the condition."""
    def find():
        matching = [each for each in read_all(data) if fields.items() <= each.items()]
        return next(filter(condition, matching), None)

    return wait_until(find, f"a status with {fields}", scaled(300), lambda: str(read_all(data)))


def request_pause(status):
    """Returns the request's token."""
    token = os.urandom(8).hex()
    with status["path"].open("r+b") as file:
        os.pwrite(file.fileno(), token.encode(), REQUEST_OFFSET)
    return token


def pause(status):
    """Returns the final answer."""
    token = request_pause(status)

    def is_answered(record):
        answer = record["pause"]
        return answer and answer["request"] == token and answer["state"] != "pending"

    return await_status(status["path"].parents[1], is_answered)["pause"]
