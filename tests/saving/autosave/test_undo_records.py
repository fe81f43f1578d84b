"""The parser of undo logs, on seeded damage."""

from lib_state import python

PROPERTY = """
import random
from reitos.autosave.files import records
from reitos.autosave.files.nodes import Node

node = Node("file", 0o644, "7 /", 3, 5)
written = [records.Run(1), records.Original(node, "abc", "copy"), records.Name("/a\\udcff\\n", node, node),
           records.Place("/", records.UNOBSERVED, ["a"]), records.Run(1, 2)]
text = "".join(map(records.encode, written))
whole = records.decode(text)
assert [*whole.originals.values(), *whole.names.values(), *whole.runs.values()] == written[1:3] + written[4:]
for length in range(text.index("\\n") + 1, len(text)):  # a process that dies leaves any prefix
    assert len(records.decode(text[:length]).names) == (text[:length].count("\\n") >= 3)
generator, refused = random.Random(1), 0
for _ in range(3000):
    at = generator.randrange(len(text))
    part = generator.choice(["", "null", "[]", "{}", "0", '"', "\\n", "/", "[" * 5000, "\\0"])
    try:
        changes = records.decode(text[:at] + part + text[at + generator.randrange(12):])
    except ValueError:
        refused += 1
        continue
    assert all(type(name.path) is str for name in changes.names.values())
    assert all("/" not in original.copy for original in changes.originals.values())
    changes.was_running(2)
assert 0 < refused < 3000
"""


def test_damaged_records_are_refused_or_usable():
    python("-c", PROPERTY)
