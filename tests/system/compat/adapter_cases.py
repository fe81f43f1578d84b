"""Objects that adapters save. See record_adapters.py.

A check runs against every release that recorded its case, so add a new case instead of changing a setup.
"""

from typing import NamedTuple


class Case(NamedTuple):
    setup: str
    check: str


# They run in order in one kernel, which has a `certificate`, and the `url` of a server that echoes a header.
CASES = {
    "shell": Case("shell = get_ipython(); own_kernel = shell.kernel",
                  "assert shell is get_ipython() and own_kernel is get_ipython().kernel"),
    "own adapter": Case("""\
import os, select, reitos.state, reitos.adapters
own_adapter = reitos.adapters.Adapter("select")
own_adapter.reducer("select.epoll")(lambda poller: (select.epoll, ()))
poller = select.epoll()""", """\
assert poller.poll(0) == []
assert reitos.state.save({"new": select.epoll()}, os.memfd_create("image"))["new"] == ("exact", None)"""),
    "sqlite3": Case("""\
import sqlite3
lite, lite_memory = sqlite3.connect("lite.db"), sqlite3.connect(":memory:")
lite.row_factory = sqlite3.Row
for each in lite_memory, lite:
    each.execute("create table t (x)")
    cursor = each.executemany("insert into t values (?)", [(1,), (2,)]); each.commit()
lite_row = lite.execute("select max(x) as top from t").fetchall()[0]""", """\
assert lite_row["top"] == 2 and cursor.rowcount == 2 and cursor.connection is lite
assert cursor.execute("select sum(x) as total from t").fetchone()["total"] == 3
assert lite_memory.execute("select x from t").fetchall() == [(1,), (2,)]"""),
    "ssl": Case("""\
import ssl, truststore
context = ssl.create_default_context(cadata=certificate)
context.minimum_version = ssl.TLSVersion.TLSv1_3; context.set_alpn_protocols(["http/1.1"])
file_context = ssl.create_default_context(cafile="certificate.pem")
system_context = truststore.SSLContext(ssl.PROTOCOL_TLS_CLIENT); system_context.check_hostname = False""", """\
for each in context, file_context:
    assert each.get_ca_certs(True) == [ssl.PEM_cert_to_DER_cert(certificate)] and each.check_hostname
assert context.minimum_version == ssl.TLSVersion.TLSv1_3
assert type(system_context) is truststore.SSLContext and not system_context.check_hostname"""),
    "requests": Case("""\
import requests, urllib3
web, pool = requests.Session(), urllib3.PoolManager(headers={"Echo": "pool"})
web.headers["Echo"] = "requests"
response = web.get(url); pool.request("GET", url)""", """\
assert response.text == web.get(url).text == "requests" and pool.request("GET", url).data == b"pool\""""),
    "httpx": Case("""\
import httpx, httpx2
clients = [each.Client(verify=context, headers={"Echo": each.__name__}) for each in (httpx, httpx2)]
replies = [each.get(url) for each in clients]""", """\
assert [each.text for each in replies] == [each.get(url).text for each in clients] == ["httpx", "httpx2"]"""),
    "aiohttp": Case("""\
import aiohttp
async_web = aiohttp.ClientSession(headers={"Echo": "aiohttp"})
async_reply = await async_web.get(url); await async_reply.read()""", """\
assert await async_reply.text() == await (await async_web.get(url)).text() == "aiohttp"
assert async_reply.headers["content-length"] == "7\""""),
    # 53f30a77 had no adapters for these two, and saved their attributes.
    "credentials": Case("""\
import google.oauth2.credentials, huggingface_hub
user = google.oauth2.credentials.Credentials("synthetic", client_id="client", scopes=["read"])
hub = huggingface_hub.HfApi(endpoint="http://localhost", token=False, library_name="compat")""", """\
assert (user.token, user.client_id, user.scopes, user.valid) == ("synthetic", "client", ["read"], True)
assert (hub.endpoint, hub.token, hub.library_name) == ("http://localhost", False, "compat")"""),
    "pandas": Case("""\
import numpy as np, pandas as pd, polars as pl, pyarrow as pa
frame = pd.DataFrame({"x": np.arange(8.0), "y": 2 * np.arange(8.0) + 1, "g": list("ab") * 4})
stamp, workday = pd.Timestamp("2020-01-02", tz="UTC"), pd.offsets.CustomBusinessDay(holidays=["2020-01-03"])
arrow_column = pd.array([1, None], dtype="int64[pyarrow]")""", """\
assert frame.groupby("g").y.sum().to_dict() == {"a": 28, "b": 36} and arrow_column.tolist() == [1, pd.NA]
assert stamp + workday == pd.Timestamp("2020-01-06", tz="UTC")"""),
    "pyarrow": Case("""\
table = pa.table({"n": pa.chunked_array([[1, None], [3]]), "s": pa.array(list("aba")).dictionary_encode()})
sliced, arrow_buffer = pa.array([[1], None, [2, 3]])[1:], pa.py_buffer(b"abc")""", """\
assert table.to_pydict() == {"n": [1, None, 3], "s": ["a", "b", "a"]} and table["n"].num_chunks == 2
assert sliced.to_pylist() == [None, [2, 3]] and arrow_buffer.to_pybytes() == b"abc\""""),
    "polars": Case("""\
polar = pl.DataFrame({"n": [1, None, 3], "s": list("abc")})
polar_column, lazy = pl.Series("c", ["x", "y"], pl.Categorical), polar.lazy().filter(pl.col("n") > 1)""", """\
assert polar.rows() == [(1, "a"), (None, "b"), (3, "c")] and lazy.collect().rows() == [(3, "c")]
assert polar_column.to_list() == ["x", "y"] and polar_column.dtype == pl.Categorical"""),
    "duckdb": Case("""\
import duckdb
duckdb.execute("create table runs as select 42 as score")
duck_file, duck = duckdb.connect("a.duckdb"), duckdb.connect()
duck_file.execute("create table t as select 7").fetchall()
duck.execute("create sequence ids; create table t as select nextval('ids') as id from range(3)").fetchall()
duck.register("registered", frame); duck.create_function("twice", lambda x: 2 * x, [int], int)
relation, duck_cursor = duck.table("t").filter("id > 1"), duck.cursor()
duck_type = relation.types[0]""", """\
assert duckdb.sql("from runs").fetchall() == [(42,)] and duck_file.sql("from t").fetchall() == [(7,)]
assert relation.fetchall() == [(2,), (3,)] and str(duck_type) == "BIGINT"
assert duck_cursor.sql("select nextval('ids')").fetchall() == [(4,)]
assert duck.sql("select twice(count(*)) from registered").fetchall() == [(16,)]"""),
    "sqlalchemy": Case("""\
import sqlalchemy as sa, sqlalchemy.orm
engine, connection = sa.create_engine("sqlite:///lite.db"), sa.create_engine("sqlite://").connect()
scores = sa.Table("scores", sa.MetaData(), sa.Column("name", sa.String)); scores.create(connection)
inserted = connection.execute(scores.insert(), [{"name": "a"}, {"name": "b"}]); connection.commit()
selected, session = connection.execute(sa.select(scores)).all(), sa.orm.Session(engine)
session.scalar(sa.text("select 1"))""", """\
assert selected[1].name == "b" and connection.execute(sa.select(scores)).all() == selected
assert session.bind is engine and session.scalar(sa.text("select sum(x) from t")) == 3"""),
    "h5py": Case("""\
import h5py
h5 = h5py.File("results.h5", "w"); h5_group = h5.create_group("run")
h5_data, h5_labels = h5_group.create_dataset("x", data=[1, 2], maxshape=(None,)), h5_group.attrs
h5_labels["seed"] = 7""", """\
h5_data.resize((3,))
assert h5["run/x"][:].tolist() == [1, 2, 0] and h5_labels["seed"] == 7 and h5_group.name == "/run\""""),
    "fsspec": Case("import fsspec\nfile_system = fsspec.filesystem('file', auto_mkdir=True)",
                   "assert file_system.auto_mkdir and file_system.isfile('lite.db')"),
    "PIL": Case("""\
import PIL.Image, PIL.ImageDraw, PIL.ImageFont
picture = PIL.Image.new("RGB", (4, 2), "red"); draw = PIL.ImageDraw.Draw(picture)
font = PIL.ImageFont.load_default(17)""", """\
draw.point((1, 1), "blue")
assert [picture.getpixel((x, 1)) for x in (0, 1)] == [(255, 0, 0), (0, 0, 255)]
assert font.size == 17 and font.getlength("abc") == PIL.ImageFont.load_default(17).getlength("abc")"""),
    "matplotlib": Case("""\
import matplotlib, matplotlib.figure
matplotlib.rcParams["lines.linewidth"] = 7
axes, limits, style = matplotlib.figure.Figure().subplots(), [], matplotlib.RcParams({"font.size": 5})
axes.plot([1, 4]); axes.get_xlim()
axes.callbacks.connect("xlim_changed", lambda changed: limits.append(changed.get_xlim()))""", """\
axes.set_xlim(0, 9)
assert limits == [(0, 9)] and axes.lines[0].get_ydata().tolist() == [1, 4]
assert matplotlib.rcParams["lines.linewidth"] == 7 and style["font.size"] == 5"""),
    "widgets": Case("""\
import io, ipywidgets, tqdm
slider, moves = ipywidgets.IntSlider(3), []
slider.observe(lambda change: moves.append((change.old, change.new)), "value")
bar = tqdm.tqdm(total=9, file=io.StringIO()); bar.update(4)""", """\
slider.value = 5; bar.update(1)
assert moves == [(3, 5)] and (bar.n, bar.total) == (5, 9)"""),
    "bs4": Case("import bs4\nsoup = bs4.BeautifulSoup('<p><b>a</b></p>', 'html.parser'); bold = soup.b",
                "bold.string = 'b'\nassert str(soup) == '<p><b>b</b></p>'"),
    "sympy": Case("import sympy\nsymbol = sympy.Symbol('s', positive=True); cube = symbol ** 3",
                  "assert cube.diff(symbol) == 3 * symbol ** 2 and cube.is_positive"),
    "regression": Case("""\
import patsy, sklearn.linear_model, statsmodels.formula.api as smf
design, fitted = patsy.dmatrix("center(x)", frame).design_info, smf.ols("y ~ x", frame).fit()
linear = sklearn.linear_model.LinearRegression().fit(frame[["x"]].values, frame.y)""", """\
assert patsy.build_design_matrices([design], {"x": [10]})[0].tolist() == [[1, 6.5]]
assert np.allclose([fitted.predict({"x": [10]})[0], linear.predict([[10]])[0]], 21)"""),
    "boosting": Case("""\
import lightgbm as lgb, xgboost as xgb
X = np.arange(200.0).reshape(100, 2); y = X[:, 0] % 7
lgb_options, xgb_options = {"verbose": -1, "num_threads": 1}, {"nthread": 1}
lgb_data = lgb.Dataset(X, y, params=lgb_options).construct()
matrices = [xgb.DMatrix(X, y), xgb.QuantileDMatrix(X, y)]
boosters = lgb.train(lgb_options, lgb_data, 2), xgb.train(xgb_options, matrices[0], 2)
predictions = boosters[0].predict(X), boosters[1].predict(matrices[0])""", """\
for each in boosters[0], lgb.train(lgb_options, lgb_data, 2):
    assert np.allclose(each.predict(X), predictions[0])
for each in boosters[1], *(xgb.train(xgb_options, matrix, 2) for matrix in matrices):
    assert np.allclose(each.inplace_predict(X), predictions[1])"""),
    "rich": Case("""\
import io, rich.console, rich.progress
progress = rich.progress.Progress(console=rich.console.Console(file=io.StringIO(), force_jupyter=False))
progress_task = progress.add_task("train", total=10, completed=3)""", """\
with progress:
    progress.advance(progress_task)
assert "40%" in progress.console.file.getvalue()"""),
    "pyarrow readers": Case("""\
import pyarrow, pyarrow.parquet
pyarrow.parquet.write_table(pyarrow.table({"x": range(6)}), "batches.parquet")
parquet_batches = pyarrow.parquet.ParquetFile("batches.parquet").iter_batches(2); next(parquet_batches)
arrow_file = pyarrow.OSFile("batches.parquet"); arrow_file.read(1)""", """\
assert [batch["x"].to_pylist() for batch in parquet_batches] == [[2, 3], [4, 5]]
assert arrow_file.read(3) == b"AR1\""""),
}

# Only a savepoint holds a pass over a loader, a booster in training or a call of joblib.
TRAINING_SETUP = """\
import datasets, joblib, lightgbm as lgb, numpy as np, torch
from lightning.pytorch.utilities import CombinedLoader
from pytorch_lightning.utilities import CombinedLoader as OtherCombinedLoader
datasets.disable_progress_bars()
datasets.Dataset.from_dict({"x": range(6)}).to_parquet("rows.parquet")
stream = datasets.load_dataset("parquet", data_files="rows.parquet", split="train", streaming=True)
loader = torch.utils.data.DataLoader(range(6))
X = np.arange(200.0).reshape(100, 2)
def make_booster():
    options = {"verbose": -1, "num_threads": 1}
    return lgb.Booster(options, lgb.Dataset(X, X[:, 0] % 7, params=options, free_raw_data=False))
def step(i, passes, booster):
    booster.update()
    print("step", i)
    save_if(i == 1); kill_if(i == 4)
    return next(passes[0])["x"], int(next(passes[1])), *(int(next(each)[0][0]) for each in passes[2:])"""
TRAINING_CELL = """\
passes = [iter(each) for each in (stream, loader, CombinedLoader([loader]), OtherCombinedLoader([loader]))]
booster = make_booster()
rows = joblib.Parallel()(joblib.delayed(step)(i, passes, booster) for i in range(6))"""
TRAINING_CHECK = """\
assert rows == [(i,) * 4 for i in range(6)], rows
undisturbed = make_booster()
for _ in range(6): undisturbed.update()
assert booster.num_trees() == 6 and np.allclose(booster.predict(X), undisturbed.predict(X))"""
