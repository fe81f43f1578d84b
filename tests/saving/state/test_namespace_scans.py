"""The scans in C agree with Python, and leave no loop over all variables in the save of a cell."""

from lib_state import python


def check(source):
    assert python("-c", f"from reitos import _state\n{source}\nprint('ok')").stdout == "ok\n"


def test_scans_agree_with_python():
    check(r"""
import itertools, re
class Text(str): pass
texts = ["".join(word) for n in range(4) for word in itertools.product("_i1a é\0\ud800", repeat=n)]
names = {**dict.fromkeys([*texts, Text("text"), None, 1, b"a"], ""), "_i2": int, "Text": Text}
odd = [key for key in names if type(key) is not str or not key.isidentifier()]
results = [key for key in texts if re.fullmatch(r"_\d+", key)]
assert _state.odd_keys(names) == odd and _state.result_names(names) == results
assert _state.special_keys(names) == [k for k in names if k in odd or k[0] == "_" and k not in results]
assert list(_state.without_inputs(names)) == [key for key in names if key != "_i1"]
assert _state.classes_in(names) == [int, Text]
assert _state.absent_from(names, {"a": 0, "b": 0}) == ["b"]

names = {"same": [], "equal": [], "gone": []}
identities = {name: _state.Identity(value) for name, value in names.items()}
assert _state.rebound(names, identities) == ({}, [])
del names["gone"]
names.update(equal=[], new=names["same"], _i1="source")
assert _state.rebound(names, identities) == ({"equal": [], "new": []}, ["gone"])
assert _state.names_bound_to(names, [names["same"]] * 2) == ["same", "new"]
""")


def test_comparison_does_not_depend_on_the_order():
    check("""
import random
random.seed(1)
names, identities = {}, {}
for _ in range(500):
    before = dict(names)
    for key in random.sample([*"abcdefghij", 1, None], 3):
        value = random.choice([names.get, names.pop])(key, [])
        names.update(random.choice([{}, {key: value}, {key: []}]))
    changed, gone = _state.rebound(names, identities)
    assert list(changed) == [key for key in names if names[key] is not before.get(key)]
    assert set(gone) == before.keys() - names.keys()
    identities.update((key, _state.Identity(value)) for key, value in changed.items())
    for key in gone:
        del identities[key]
""")


def test_lines_that_a_cell_runs_do_not_grow_with_the_variables():
    check("""
import sys, types
from reitos.state.daemon.channel import memory_file
from reitos.state.saving.changes import Changes
from reitos.state.saving.effects import Watch
from reitos.state.saving.image_writer import collect

def count_lines(variables):
    namespace = {f"{prefix}{i}": [i] for i in range(variables) for prefix in "v_"}
    changes, watch = Changes(namespace), Watch(types.SimpleNamespace(namespace=namespace))
    for source in "x = 1", "x = 2", "x = 3":
        lines, code = [], compile(source, "cell", "exec")
        sys.settrace(trace := lambda *event: lines.append(None) or trace)
        watch.begin(types.SimpleNamespace(raw_cell=source, transformed_cell=source, store_history=True))
        exec(code, namespace)
        assert watch.fields()["writes"] == ["x"]
        changes.save(collect(namespace), {}, memory_file("image"), code)
        sys.settrace(None)
    return len(lines)

few, many = count_lines(0), count_lines(1000)
assert many - few < 500, (few, many)
""")
