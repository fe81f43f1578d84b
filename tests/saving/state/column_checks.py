"""Checks of column data that test_columns.py runs in a kernel's Python: column_checks.py NAME..."""

import datetime
import decimal
import gc
import os
import sys
import weakref

from reitos import _state
from reitos.state.objects.round_trip import take_notes
from reitos.state.saving.changes import Changes

MIB = 1 << 20


def save(values):
    image = _state.memory_file("test")
    report = _state.encode(values, image, {"globals": {}})
    assert not any(reason for _, reason in report.values()), report
    return image


def restore(image):
    values = {}
    report = _state.decode(image, values)
    assert not any(reason for _, reason in report.values()), report
    os.close(image)
    return values


def round_trip(values, max_mib):
    """Twice, because restored data must be shared as well."""
    for _ in range(2):
        image = save(values)
        assert os.fstat(image).st_size <= max_mib * MIB, os.fstat(image).st_size
        values = restore(image)
    return values


class Session:
    def __init__(self, **values):
        self.values = values
        self.changes = Changes(values)

    def run(self, source):
        """Returns the MiB that the save after this cell writes."""
        code = compile(source, "cell", "exec")
        exec(code, {}, self.values)
        with open(_state.memory_file("test"), "rb") as image:
            self.changes.save(dict(self.values), {}, image.fileno(), code)
            assert not any(reason for _, reason in self.changes.report.values()), self.changes.report
            return os.fstat(image.fileno()).st_size / MIB

    def changed(self):
        with open(_state.memory_file("test"), "rb") as image:
            return self.changes.look(dict(self.values), {}, image.fileno(), None)


def arrow_types():
    import numpy as np
    import pyarrow as pa
    import pyarrow.compute as pc
    text, numbers = pa.array(["a", None, "long enough for a buffer"] * 5), pa.array([1, None, 3] * 5)
    arrays = [text, numbers, text.cast(pa.string_view()), text.dictionary_encode(), pa.nulls(15),
              numbers.is_null(), pc.run_end_encode(numbers), pa.array([[1], None, [2, None]] * 5),
              pa.StructArray.from_arrays([text, numbers], ["t", "n"]),
              pa.array([{"k": 1}] * 15, pa.map_(pa.string(), pa.int8())),
              pa.UnionArray.from_sparse(pa.array([0, 1, 0] * 5, pa.int8()), [text, numbers]),
              pa.FixedShapeTensorArray.from_numpy_ndarray(np.arange(60).reshape(15, 2, 2))]
    table = pa.table({str(i): pa.chunked_array([a[3:11], a[:0], a]) for i, a in enumerate(arrays)},
                     metadata={"source": "test"})
    got = round_trip({"table": table, "column": table["1"], "fixed": pa.py_buffer(b"abc"),
                      "open": pa.py_buffer(bytearray(3)), "rows": table.select([])}, 0.1)
    got["table"].validate(full=True)
    assert got["table"].equals(table, check_metadata=True) and got["column"].to_pandas().name == "1"
    for column in got["table"].columns:
        assert [(chunk.offset, len(chunk)) for chunk in column.chunks] == [(3, 8), (0, 0), (0, 15)]
    assert got["rows"].shape == (23, 0)
    assert got["open"].is_mutable and not got["fixed"].is_mutable


def pandas_views():
    import pandas as pd
    part = pd.DataFrame({"text": [f"{i:0200}" for i in range(10_000)]})
    frame = pd.concat([part, part], ignore_index=True)
    values = {"tail": frame.tail(), "frame": frame, "renamed": frame.rename(columns=str.upper),
              "indexed": frame.set_index("text"), "copy": frame.copy()}
    got = round_trip(values, 2.2)
    for name, value in values.items():
        pd.testing.assert_frame_equal(got[name], value)
    assert got["frame"].text.array._pa_array.num_chunks == 2
    got["frame"].loc[0, "text"] = "new"
    assert got["renamed"].equals(values["renamed"]) and got["copy"].equals(frame)


def aliases_of_numpy():
    import numpy as np
    import polars as pl
    import pyarrow as pa
    for size in 100, 300_000:
        array = np.arange(size)
        parts = [pa.array(array[10:60]), pl.Series(array[40:]), pa.array(array).to_numpy()[45:], array]
        for step in 1, -1:
            arrow, series, view, restored = round_trip({"parts": parts[::step]}, 2.4)["parts"][::step]
            restored[50] = -1
            assert arrow[40].as_py() == series[10] == view[5] == -1


def incremental_saves():
    import numpy as np
    import polars as pl
    import pyarrow as pa
    session = Session(np=np, pa=pa, pl=pl)
    assert session.run("buffer = pa.allocate_buffer(4 << 20); np.frombuffer(buffer)[:] = 1") > 4
    assert session.run("column = pa.Array.from_buffers(pa.float64(), 1 << 19, [None, buffer])") < 0.02
    assert session.run("series = pl.from_arrow(column[100:]); del buffer") < 0.02
    assert session.run("chunks = pa.chunked_array(list(map(np.ones, [10_000] * 50)))") > 3
    assert session.run("table = pa.table({'a': chunks})") < 0.02
    session.run("kinds = pl.DataFrame({'k': ['a', 'b'] * 200_000}, {'k': pl.Categorical})")
    assert session.run("query = series.to_frame().lazy()") < 0.02
    session.run("lazy = kinds.lazy().head()")
    assert session.run("kinds, lazy") < 0.02  # copied, but equal
    assert not session.changed()
    for name, array in ("column", session.values["column"]), ("chunks", session.values["chunks"].chunk(7)):
        np.frombuffer(array.buffers()[1])[5000] = 2  # the address stays the same
        assert session.changed() == {name}


def blocks_from_arrow():
    """to_pandas() allocates them, so their pages are tracked although NumPy does not own them."""
    import numpy as np
    import pyarrow as pa
    frame = pa.table({"a": np.zeros(MIB), "b": np.ones(MIB)}).to_pandas()
    session = Session(frame=frame)
    assert session.run("pass") >= 16
    assert session.run("frame.head()") < 0.1
    block = frame._mgr.blocks[0].values
    for position in (0, 0), (0, MIB // 2), (-1, -1):
        assert not session.changed()
        block[position] = 7
        assert session.changed() == {"frame"}


def memory_is_freed():
    import numpy as np
    import polars as pl
    import pyarrow as pa
    array = np.arange(300_000)
    alive = weakref.ref(array)
    session = Session(head=pl.Series(array)[:5], table=pa.table({"a": array}))
    gc.disable()
    session.run("pass")
    del array
    session.values.clear()
    assert alive() is None
    gc.enable()


def groups_of_repeat():
    import pandas as pd
    import polars as pl

    from reitos.repeat import images
    frame = pl.DataFrame({"n": range(20_000), "k": ["a", "b"] * 10_000}, {"n": pl.Int64, "k": pl.Categorical})
    text = pd.DataFrame({"s": ["text"] * 20_000})
    values = {"frame": frame, "wider": frame.with_columns(m=1), "text": text, "part": text[5:]}
    assert images.partition(values, {}) == [[name] for name in sorted(values)]
    snapshot = images.Snapshot(values, {}, [], None)
    assert snapshot.matches(values)
    frame[7, "n"] = -1
    assert not snapshot.matches(values)


def mapped_files():
    import numpy as np
    import pyarrow as pa
    table = pa.table({"a": np.arange(2_200_000)})
    with pa.ipc.new_file("table.arrow", table.schema) as writer:
        writer.write_table(table, max_chunksize=100_000)
    values = {"mapped": pa.ipc.open_file(pa.memory_map("table.arrow")).read_all()}
    assert round_trip(values, 0.1)["mapped"].equals(table)
    image = save(values)
    os.utime("table.arrow", (1, 1))
    assert "table.arrow has changed" in _state.decode(image, {})["mapped"][1]
    os.rename("table.arrow", "moved.arrow")
    assert round_trip(values, 0.1)["mapped"].equals(table)
    os.unlink("moved.arrow")
    assert round_trip(values, 18)["mapped"].equals(table)


def named_differences():
    import polars as pl
    import pyarrow as pa
    file = pa.create_memory_map("writable", 8)
    file.write(b"contents")
    file.seek(0)
    chunks, large = pl.Series([[1], [2]]).append(pl.Series([[3]])), pl.Series([range(200_000)]).list.slice(0)
    got = restore(save({"mapped": file.read_buffer(), "chunks": chunks, "large": large}))
    assert got["mapped"].to_pybytes() == b"contents" and got["large"].equals(large)
    assert got["chunks"].flags == chunks.flags and got["chunks"].chunk_lengths() == [2, 1]
    assert [note.split()[3] for note in sorted(take_notes())] == ["large", "mapped"]


def mapped_again():
    import pyarrow as pa
    with open("mapping_library.py", "w") as library:
        library.write("""import pyarrow as pa
class Rows:
    def __getstate__(self): return {"path": self.path}
    def __setstate__(self, state):
        self.path, self.table = state["path"], pa.ipc.open_file(pa.memory_map(state["path"])).read_all()
        self.batches = self.table.to_batches()""")
    sys.path.append(os.getcwd())
    table = pa.table({"a": [1]})
    with pa.ipc.new_file("rows.arrow", table.schema) as writer:
        writer.write_table(table)
    rows = __import__("mapping_library").Rows()
    rows.__setstate__({"path": "rows.arrow"})
    assert restore(save({"rows": rows}))["rows"].table == table and not take_notes()


def dlpack():
    import torch
    tensor = torch.arange(6)
    values = {"capsule": torch.to_dlpack(tensor[1::2]), "tensor": tensor, "alias": torch.from_dlpack(tensor)}
    for variables in round_trip(values, 0.1), values:
        torch.from_dlpack(variables["capsule"])[1] = -1
        assert variables["tensor"].tolist() == variables["alias"].tolist() == [0, 1, 2, -1, 4, 5]


def chunk_lengths(frame):
    return [column.chunk_lengths() for column in frame if str(column.dtype) != "Null"]


def polars_types():
    import polars as pl
    from polars.testing import assert_frame_equal
    day, text = datetime.datetime(2026, 3, 14), "long enough for a buffer"
    items = [1, 1.5, True, text, b"\0", [1, None], {"a": 1, "b": [text]}, decimal.Decimal("1.5"), day,
             day.date(), day.time(), day - day, None]
    frame = pl.DataFrame({f"c{i}": [item, None, item] * 1500 for i, item in enumerate(items)}).with_columns(
        constant=pl.lit("same"), nothing=pl.lit(None, pl.Int8), category=pl.col("c3").cast(pl.Categorical),
        enum=pl.col("c3").cast(pl.Enum(["unused", text])), array=pl.col("c5").cast(pl.Array(pl.Int8, 2)),
        wide=pl.col("c0").cast(pl.Int128), zoned=pl.col("c8").dt.replace_time_zone("Europe/Oslo"),
        falling=pl.int_range(4500).sort(descending=True), pair=pl.lit([1, 2]),
        nested=pl.concat_list(pl.col("c3").cast(pl.Categorical))).rename({"c0": "", "c1": "^c.*$"})
    values = {"slice": frame[11:50], "frame": frame, "chunks": pl.concat([frame[3:9], frame], rechunk=False),
              "empty": frame.clear(), "no_columns": frame.drop(pl.all()), "constants": frame[:, ["constant"]],
              "nothing": pl.DataFrame(), "row": frame[:1]}
    got = round_trip({**values, "series": frame["falling"], "lists": pl.Series([[1], [2]])}, 4)
    for name, value in values.items():
        assert got[name].schema == value.schema and got[name].rows() == value.rows(), name
        assert got[name].shape == value.shape and chunk_lengths(got[name]) == chunk_lengths(value), name
    assert got["frame"].flags == frame.flags and got["lists"].flags["FAST_EXPLODE"]
    assert_frame_equal(got["series"].to_frame(), frame[:, ["falling"]])


def polars_views():
    import polars as pl
    frame = pl.select(n=pl.int_range(200_000)).with_columns(
        text=pl.col("n").cast(pl.String).str.zfill(20),
        kind=(pl.col("n") % 3).cast(pl.String).cast(pl.Categorical))
    values = {"slices": list(frame.drop("kind").iter_slices(10_000)), "frame": frame,
              "views": [frame.with_columns(constant=i) for i in range(5)]}
    got = round_trip(values, 9.5)
    assert pl.concat(got["slices"]).equals(frame.drop("kind"))
    got["frame"][0, "n"] = -1
    assert got["views"][4].equals(values["views"][4])


def polars_alone():
    sys.modules.update(numpy=None, pyarrow=None)  # importing them now fails
    polars_types()
    polars_views()


if __name__ == "__main__":
    for check in sys.argv[1:]:
        globals()[check]()
