"""Uses libraries, in plain Python or while their adapters' recorders raise. Prints the results as JSON.

    python broken_recorders.py plain|broken ADAPTER...

A use names what to break: functions, or tables that recorders write to, in modules below reitos.state.
"""

import contextlib
import importlib
import json
import os
import sys
import types

USES = {}


def use(adapter, *broken, environment="ml"):
    def register(function):
        USES[adapter] = types.SimpleNamespace(run=function, broken=broken, environment=environment)

    return register


@use("ssl", "adapters.ssl:_record", "adapters.ssl:_has_identity")
def _():
    import ssl
    context = ssl.create_default_context()
    context.set_ciphers("AES256-SHA")
    return context.get_ciphers()[-1]["name"]


@use("joblib", "adapters.joblib:_suits_our_loop")
def _():
    from joblib import Parallel, delayed
    return Parallel(2, prefer="threads")(delayed(abs)(-i) for i in range(4))


@use("kernels", "process.library_modules:note")
def _():
    from pathlib import Path

    import kernels
    sys.path.append(str(Path(__file__).parents[2] / "lib"))
    import hub_layers
    hub_layers.install(Path("layers").absolute())
    return kernels.get_local_kernel(Path("layers/activation").absolute(), backend="cuda").layers.Gelu.__name__


@use("accelerate", "pytorch.launcher_calls:find_part", environment="launchers")
def _():
    import accelerate
    calls = []
    accelerate.notebook_launcher(calls.append, (1,), num_processes=1)
    return calls


def launch_fabric(package):
    fabric = importlib.import_module(package).Fabric(accelerator="cpu", devices=2, strategy="ddp_fork")
    return fabric.launch(lambda fabric: fabric.world_size)


@use("lightning", "pytorch.launcher_calls:find_part", environment="launchers")
def _():
    return launch_fabric("lightning.fabric")


@use("pytorch_lightning", "pytorch.launcher_calls:find_part", environment="launchers")
def _():
    importlib.import_module("pytorch_lightning")
    return launch_fabric("lightning_fabric")


@use("polars", "adapters.polars:_note_source")
def _():
    import polars
    return polars.DataFrame({"a": [1, 2]}).lazy().sum().collect().rows()


@use("duckdb", "adapters.duckdb:session_of", "adapters.duckdb:_note_captures", "adapters.duckdb:_sessions")
def _():
    import duckdb
    import pandas
    frame, connection = pandas.DataFrame({"a": [1, 2]}), duckdb.connect(":memory:named")
    connection.register("registered", frame)
    return connection.sql("SELECT sum(a) FROM registered UNION ALL SELECT max(a) FROM frame").fetchall()


@use("lightgbm", "adapters.lightgbm:_note_source", "adapters.lightgbm:_keep_raw", "adapters.lightgbm:_raw")
def _():
    import lightgbm
    import numpy
    x = numpy.arange(200.0).reshape(100, 2)
    return lightgbm.train({"verbose": -1, "num_threads": 1}, lightgbm.Dataset(x, x[:, 0]), 2).predict(x)[0]


@use("xgboost", "adapters.xgboost:_record_source", "adapters.xgboost:_training")
def _():
    import numpy
    import xgboost
    x = numpy.arange(200.0).reshape(100, 2)
    matrix = xgboost.QuantileDMatrix(x, x[:, 0])
    return xgboost.train({"nthread": 1}, matrix, 2).predict(matrix).tolist()[0]


@use("huggingface_hub", "process.secret_values:add_from_file")
def _():
    import huggingface_hub.constants
    os.makedirs(os.environ["HF_HOME"], exist_ok=True)
    with open(huggingface_hub.constants.HF_TOKEN_PATH, "w") as file:
        file.write("fake-token")
    return huggingface_hub.get_token()


@use("google", "adapters.google:_note_file")
def _():
    import google.auth
    import google.oauth2.credentials
    with open("user.json", "w") as file:
        json.dump({"type": "authorized_user", "refresh_token": "r", "client_id": "i", "client_secret": "s",
                   "quota_project_id": "p"}, file)
    user = google.oauth2.credentials.Credentials.from_authorized_user_file("user.json")
    return user.refresh_token, google.auth.load_credentials_from_file("user.json")[0].client_id


@use("torch", "pytorch.loader_passes:fingerprint", "pytorch.loader_passes:Pass.add_task",
     "pytorch.operators:_note", "pytorch.process_groups:note_made", "pytorch.process_groups:note_work",
     "pytorch.process_groups:before_destroy", "pytorch.replicas:note_reducer")
def _():
    import torch
    loader = torch.utils.data.DataLoader(range(6), 2, num_workers=1, persistent_workers=True)
    torch.library.define("mine::twice", "(Tensor x) -> Tensor")
    torch.library.impl("mine::twice", "default", lambda x: 2 * x)
    return [torch.ops.mine.twice(batch).tolist() for _ in range(2) for batch in loader], train_as_rank()


def train_as_rank():
    import torch
    from torch.distributed import distributed_c10d as c10d  # the package's own names may precede the patches
    is_broken = "reitos" in sys.modules
    if is_broken:
        from reitos.state.adapters import _torch_distributed as ranks
        ranks.follow(0, fail, fail)
    os.environ["GLOO_SOCKET_IFNAME"] = "lo"
    c10d.init_process_group("gloo", f"file://{os.getcwd()}/meeting", rank=0, world_size=1)
    layer = torch.nn.Linear(2, 1)
    torch.nn.parallel.DistributedDataParallel(layer)(torch.ones(2)).backward()
    c10d.all_reduce(layer.weight.grad, async_op=True).wait()
    c10d.destroy_process_group()
    if is_broken:
        assert ranks.GROUPS.has_failed and ranks.TRAFFIC.has_failed and ranks.REDUCERS.has_failed
    return layer.weight.grad.tolist()


@use("safetensors", "common.native_writes:_watching")
def _():
    import numpy
    import safetensors.numpy
    safetensors.numpy.save_file({"a": numpy.ones(2)}, "a.safetensors")
    return safetensors.numpy.load_file("a.safetensors")["a"].tolist()


@use("datasets", "adapters.datasets:_extended")
def _():
    import datasets
    return list(datasets.Dataset.from_dict({"a": [1, 2, 3]}).to_iterable_dataset())


@use("torchdata", "pytorch.loader_passes:copy_of", "pytorch.worker_random:is_query", environment="libraries")
def _():
    from torchdata.stateful_dataloader import StatefulDataLoader
    return [batch.tolist() for batch in StatefulDataLoader(range(6), 2, num_workers=1)]


@use("sqlalchemy", "adapters.sqlalchemy:_records", environment="objects")
def _():
    import sqlalchemy
    with sqlalchemy.create_engine("sqlite://").connect() as connection:
        return connection.scalar(sqlalchemy.text("SELECT 7"))


def write_aws_keys():
    with open(os.environ["AWS_SHARED_CREDENTIALS_FILE"], "w") as file:
        file.write("[default]\naws_access_key_id=fake-id\naws_secret_access_key=fake-key\n")


@use("botocore", "adapters._aws_credentials:note_origin", "adapters._aws_credentials:note_keys",
     environment="libraries")
def _():
    import botocore.session
    write_aws_keys()
    return botocore.session.Session().get_credentials().access_key


@use("aiobotocore", "adapters._aws_credentials:note_origin", environment="aiobotocore")
def _():
    import asyncio

    import aiobotocore.session
    write_aws_keys()
    return asyncio.run(aiobotocore.session.AioSession().get_credentials()).access_key


@use("chromadb", "adapters.chromadb:Bindings._record", "adapters.chromadb:Bindings._collection",
     environment="libraries")
def _():
    import chromadb
    collection = chromadb.EphemeralClient().create_collection("notes", embedding_function=None)
    collection.add(["a"], [[1.0, 2.0]])
    return collection.count()


@use("tensorboardX", "adapters.tensorboardX:Progress.add", environment="libraries")
def _():
    import tensorboardX
    with tensorboardX.SummaryWriter("events") as writer:
        writer.add_scalar("loss", 1.0, 0)
    [name] = os.listdir("events")
    with open(f"events/{name}", "rb") as file:
        return b"loss" in file.read()


@use("wandb", "adapters.wandb:note_metric", "adapters.wandb:note_row", "adapters.wandb:flush_often",
     environment="libraries")
def _():
    import wandb
    with wandb.init(mode="offline") as run:
        run.define_metric("loss", summary="min")
        run.log({"loss": 1})
        return run.step


@use("mlflow", "adapters.mlflow:_marks")
def _():
    from mlflow.entities import Metric
    from mlflow.store.tracking.rest_store import RestStore
    sent = []
    store = RestStore(None)
    store._call_endpoint = lambda _, body: sent.append(body)
    store.log_metric("run", Metric("loss", 1, 2, 3))
    return sent


@use("keras", "adapters._keras_batches:follow", environment="tensorflow")
def _():
    import keras
    model = keras.Sequential([keras.layers.Identity()])
    return model.predict(((keras.ops.ones((1, 2)),) for _ in range(3)), verbose=0).tolist()


@use("tensorflow", "adapters._tf_data:_share_seeds", "adapters._tf_summary:_own_files",
     environment="tensorflow")
def _():
    import tensorflow
    tensorflow.summary.create_file_writer("events").close()
    return [int(x) for x in tensorflow.data.Dataset.range(5).shuffle(5, seed=1)]


@use("pyarrow", "objects.call_journal:Journal.add")
def _():
    import pyarrow.parquet
    pyarrow.parquet.write_table(pyarrow.table({"a": [1, 2]}), "rows.parquet")
    return [batch.to_pylist() for batch in pyarrow.parquet.ParquetFile("rows.parquet").iter_batches(1)]


@use("cv2", "objects.call_journal:Journal.add", environment="libraries")
def _():
    import cv2
    detector = cv2.ORB.create(30)
    detector.setFastThreshold(5)
    return detector.getFastThreshold()


@use("catboost", "objects.call_journal:Journal.add", environment="libraries")
def _():
    import catboost
    return catboost.Pool([[1], [2]], [0, 1]).set_weight([1, 2]).get_weight()


@use("rdkit", "objects.call_journal:Journal.add", "adapters.rdkit:_positions", environment="libraries")
def _():
    from rdkit import Chem
    with open("molecules.smi", "w") as file:
        file.write("smiles name\nCCO ethanol\n")
    return [molecule.GetNumAtoms() for molecule in Chem.SmilesMolSupplier("molecules.smi")]


def use_reader(adapter, name):
    @use(adapter, "objects.call_journal:Journal.add", environment="readers")
    def _():
        from reader_cases import run_epoch
        return repr(run_epoch(name))


for name in "av", "lmdb", "onnxruntime", "rasterio", "zstandard":
    use_reader(name, name)


def fail(*args, **named):
    raise RuntimeError("broken on purpose")


class BrokenTable:
    __call__ = __getattr__ = __setitem__ = __contains__ = fail


@contextlib.contextmanager
def breaking(path):
    """A function gets other code, because patches refer to the function itself."""
    module, _, names = path.partition(":")
    holder = importlib.import_module(f"reitos.state.{module}")
    *classes, name = names.split(".")
    for each in classes:
        holder = getattr(holder, each)
    replacement = BrokenTable()
    if isinstance(getattr(holder, name), types.FunctionType):
        holder, name, replacement = getattr(holder, name), "__code__", fail.__code__
    original = getattr(holder, name)
    setattr(holder, name, replacement)
    try:
        yield
    finally:
        setattr(holder, name, original)


def run_broken(adapter):
    """Returns the result, and whether a patch of this adapter has noted a failure."""
    from reitos import adapters
    from reitos.patches import patching

    adapters.install()
    with contextlib.ExitStack() as stack:
        for path in USES[adapter].broken:
            stack.enter_context(breaking(path))
        result = USES[adapter].run()
    return result, any(patch.has_failed for patch in patching.declared if patch.adapter == adapter)


if __name__ == "__main__":
    mode, *names = sys.argv[1:]
    results = {name: run_broken(name) if mode == "broken" else (USES[name].run(), False) for name in names}
    print(json.dumps(results))
