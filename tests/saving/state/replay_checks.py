"""Checks of recorded constructors. test_native_objects.py runs them in a process of their own."""

import functools
import os
import sys
import types
import weakref
from pathlib import Path

import numpy
from reitos.adapters import Unsaveable
from reitos.patches.patching import Patch
from reitos.state.objects import call_journal
from reitos.state.objects.load import Context


class Tool:
    __slots__ = "log", "__weakref__"

    def __init__(self, *args, **named):
        self.log = [args, named]

    def set(self, *args):
        self.log.append(args)

    def train(self):
        self.log.append("trained")


def refusal(tool):
    try:
        call_journal.reduce(tool)
    except Unsaveable as error:
        return str(error)
    return ""


def check_arguments_are_copied_and_settings_superseded():
    sizes = [1, 2]
    tool = Tool(sizes, mode={"fast": True})
    sizes.clear()
    for value in range(200):
        tool.set("width", value)
    tool.set("height", 5)
    function, arguments, _ = call_journal.reduce(tool)
    assert function(*arguments).log == [([1, 2],), {"mode": {"fast": True}}, ("width", 199), ("height", 5)]


def check_refused_once_it_could_differ():
    data, file = numpy.zeros(3), Path("model")
    file.write_text("one")
    over_data, over_file, trained = Tool(data), Tool(path=file), Tool()
    assert not any(map(refusal, (over_data, over_file, trained)))
    data[1] = 1
    file.write_text("other")
    trained.train()
    assert "the data that it was made from has changed" in refusal(over_data)
    assert "model has changed" in refusal(over_file)
    assert "train() has changed it" in refusal(trained)
    assert "not a file" in refusal(Tool(path=os.devnull))
    assert "of type object" in refusal(Tool(object()))


def check_bounds():
    busy, slow = Tool(), Tool()
    for value in range(call_journal.CALLS_MAX):
        busy.set(value, 0)
    call_journal.journal_of(slow).seconds += call_journal.SECONDS_MAX + 1
    assert "more than 100 calls" in refusal(busy)
    assert "more than 30 s" in refusal(slow)


def check_journal_ends_with_its_object():
    """Like OpenCV's classes, a KeyWrapper has no weak references, and its entry ends in its deallocator."""
    for make in Tool, library.compare:
        data = numpy.zeros(3)
        alive, tool = weakref.ref(data), make(data)
        del data
        assert alive() is not None and not refusal(tool)
        del tool
        assert alive() is None


def check_older_states_name_these_functions():
    module, find = "reitos.state.adapters._replay", Context({}).find
    Path("model").write_text("one")
    found = os.stat("model")
    assert find(module, "unchanged_file")("model", found.st_size, found.st_mtime_ns) == "model"
    assert find(module, "replay")("tools", [("Tool", [1], {}), ("set", [2], {})], {}).log == [(1,), {}, (2,)]


if __name__ == "__main__":
    library = sys.modules["tools"] = types.ModuleType("tools")
    library.Tool, library.compare = Tool, lambda data: functools.cmp_to_key(max)
    patch = Patch("tools", "Records them.")
    call_journal.watch(patch, library, "Tool", spoils="train",
                       freeze=call_journal.with_inputs(lambda function, position, value: position == "path"))
    call_journal.watch(patch, library, type(library.compare(None)), ("compare",))
    check_arguments_are_copied_and_settings_superseded()
    check_refused_once_it_could_differ()
    check_bounds()
    check_journal_ends_with_its_object()
    check_older_states_name_these_functions()
