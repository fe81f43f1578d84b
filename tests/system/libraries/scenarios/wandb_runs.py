"""The history is read back from the files of the offline run, one for each process."""

import contextlib
import gzip
import json
import types

from http_mock import serving
from scenario import Scenario

ENV = {"WANDB_MODE": "offline", "WANDB_CONFIG_DIR": "wandb-config", "WANDB_CACHE_DIR": "wandb-cache",
       "WANDB_DATA_DIR": "wandb-data", "WANDB_X_DISABLE_STATS": "true", "WANDB_X_DISABLE_META": "true"}
READER = '''
import glob, json, struct, time, wandb
from wandb.proto.wandb_internal_pb2 import Record

def records(path):
    """LevelDB's log format, after a header of 7 bytes."""
    with open(path, "rb") as file:
        data, at, parts = file.read(), 7, b""
    while at + 7 <= len(data):
        if -at % 32768 in range(1, 7):
            at += -at % 32768
            continue
        size, kind = struct.unpack_from("<HB", data, at + 4)
        parts, at = parts + data[at + 7:at + 7 + size], at + 7 + size
        if kind in (1, 4) and at <= len(data):
            yield Record.FromString(parts)
            parts = b""

def rows_of(run_id):
    return [{".".join(item.nested_key) or item.key: json.loads(item.value_json) for item in record.history.item}
            for path in sorted(glob.glob(f"wandb/*run-*/run-{run_id}.wandb"))
            for record in records(path) if record.HasField("history")]

def history(run_id):
    return {row["_step"]: {name: v for name, v in sorted(row.items()) if name[0] != "_"}
            for row in rows_of(run_id)}

def written(run_id, step):
    if "x_transaction_log_flush_interval" not in wandb.Settings.model_fields:  # it writes only full blocks
        wandb.run._console_callback("stdout", "." * 100_000)
    deadline = time.monotonic() + 60
    while step not in history(run_id):
        assert time.monotonic() < deadline, history(run_id)
        time.sleep(0.05)

def final(run_id):
    """In old versions, finish() returns before the file is complete."""
    deadline, paths = time.monotonic() + 60, glob.glob(f"wandb/*run-*/run-{run_id}.wandb")
    while not any(record.HasField("exit") for path in paths for record in records(path)):
        assert time.monotonic() < deadline, history(run_id)
        time.sleep(0.05)
    assert len(rows_of(run_id)) == len(history(run_id)), rows_of(run_id)
    return history(run_id)
'''
BUFFERS = {"remark": "may lack the last rows"}
MODEL = """import torch
torch.manual_seed(0)
model = torch.nn.Linear(2, 1)
x = torch.randn(8, 2)
"""


@contextlib.contextmanager
def server():
    """A mock of W&B's server, which answers what wandb-core asks when it starts, resumes and uploads a run.

    Its `requests` are the rows of history, with their offsets. A resumed run asks how many there are.
    """
    rows, runs = [], {}

    def reply(request, body):
        body = gzip.decompress(body) if request.headers["Content-Encoding"] == "gzip" else body
        message = json.loads(body) if request.command == "POST" else {}
        if chunk := (message.get("files") or {}).get("wandb-history.jsonl"):
            for offset, row in enumerate(map(json.loads, chunk["content"]), chunk["offset"]):
                rows.append((offset, row["_step"], row["loss"]))
        if request.path == "/rows":
            return len(rows)
        if "upsertBucket" in message.get("query", ""):
            runs["run"] = {"id": "1", "name": "online", "displayName": "mine", "config": "{}",
                           "historyLineCount": len(rows),
                           "project": {"id": "1", "name": "p", "entity": {"id": "1", "name": "team"}}}
            return {"data": {"upsertBucket": {"bucket": runs["run"], "inserted": True}}}
        if "createRunFiles" in message.get("query", ""):
            files = [{"name": name, "uploadUrl": f"{request.server.url}/upload"}
                     for name in message["variables"]["files"]]
            return {"data": {"createRunFiles": {"runID": "1", "uploadHeaders": [], "files": files}}}
        if "historyTail" in message.get("query", ""):
            tail = json.dumps([json.dumps({"_step": rows[-1][1]})])
            status = {"historyLineCount": len(rows), "eventsLineCount": 0, "logLineCount": 0, "tags": [],
                      "historyTail": tail, "eventsTail": "[]", "summaryMetrics": "{}",
                      "wandbConfig": '{"t": 1}'}
            return {"data": {"model": {"bucket": {**runs["run"], **status}}}}
        viewer = {"id": "1", "entity": "team", "username": "ada", "flags": "{}", "teams": {"edges": []}}
        return {"data": {"viewer": viewer}}

    with serving(reply) as mock:
        yield types.SimpleNamespace(url=mock.url, requests=rows)


SCENARIOS = [
    Scenario(
        "wandb-online", "wandb", "A run on a server", service=server, oldest=BUFFERS,
        env={**ENV, "WANDB_MODE": "online", "WANDB_API_KEY": "0" * 40, "NETRC": "netrc"},
        before=["import os, time, requests\nurl = os.environ['WANDB_BASE_URL'] = os.environ['SERVICE_URL']",
                "import wandb\nsettings = wandb.Settings(x_file_stream_transmit_interval=0.1)",
                "run = wandb.init(project='p', id='online', config={'lr': 1}, settings=settings)",
                "for i in range(3): wandb.log({'loss': i})",
                "while requests.get(url + '/rows').json() < 3: time.sleep(0.05)"],
        after=["wandb.log({'loss': 9})\nprint(run.path, run.name, run.step, run.resumed, run.config)",
               "wandb.init(mode='offline', id='next')\nprint(wandb.run.id, run._is_finished)",
               "wandb.finish()"]),
    Scenario(
        "wandb", "wandb", "An open offline run, with its configuration, summary and metrics", env=ENV,
        oldest=BUFFERS,
        before=[READER, "done = wandb.init(project='p', id='first'); wandb.log({'a': 1}); wandb.finish()",
                "run = wandb.init(project='p', id='second', name='mine', tags=['t'], config={'lr': 0.1})",
                "config, summary = wandb.config, run.summary\nwandb.config.depth = 3\nwandb.summary.best = 7",
                "wandb.define_metric('loss', summary='min')\nfor i in range(3): wandb.log({'loss': i})",
                "written('second', 2)"],
        after=["print(done.id, run.name, run.tags, config, summary['best'], run is wandb.run)",
               "print(len(glob.glob('wandb/offline-run-*')))",
               "config.width = 4\nwandb.log({'loss': 9})\nprint(run.step, config is run.config, config)",
               "wandb.finish()\nprint(final('second'), wandb.run)",
               "with wandb.init(project='p', id='third') as run: run.log({'b': 2})\nprint(final('third'))"]),
    Scenario(
        "wandb-next-run", "wandb", "A new run, which finishes the restored one", env=ENV, oldest=BUFFERS,
        before=["import wandb\nold = wandb.init(id='old')"],
        after=["new = wandb.init(id='new')\nwandb.log({'a': 1})\nprint(old._is_finished, wandb.run is new)",
               "wandb.finish()"]),
    Scenario(
        "wandb-disabled", "wandb", "A disabled run", env={**ENV, "WANDB_MODE": "disabled"},
        before=["import wandb\nrun = wandb.init(config={'lr': 1})\nwandb.log({'a': 1})"],
        after=["wandb.log({'b': 2})\nprint(wandb.config.lr, dict(run.summary))\nwandb.finish()"]),
    Scenario(
        "wandb-inside", "wandb", "A loop whose savepoint is due inside `wandb.log()`", env=ENV, oldest=BUFFERS,
        before=[READER, """class Loss(wandb.Histogram):
    def to_json(self, run=None):
        save_if(step == 2)
        return step"""],
        training="""wandb.init(id="inside")
for step in range(6):
    wandb.log({"loss": Loss([1]), "rate": 1})
    written("inside", step)
    kill_if(step == 4)
wandb.finish()""",
        after=["print(final('inside'))"]),
    Scenario(
        "wandb-open-row", "wandb", "A loop that logs with `step=` or `commit=False`", env=ENV, oldest=BUFFERS,
        before=[READER],
        training="""wandb.init(id="open")
for step in range(6):
    kill_if(step == 3)
    wandb.log({"loss": step}, step=2 * step)
    wandb.log({"rate": step}, commit=False)
    wandb.log({"ignored": step}, step=max(0, 2 * step - 1))
    if step: written("open", 2 * step - 2)
    save_if(step == 2)
wandb.finish()""",
        after=["print(final('open'))"]),
    Scenario(
        "wandb-accelerate", "wandb", "A loop under Accelerate, with a watched model", env=ENV,
        before=[READER, MODEL + """from accelerate import Accelerator
accelerator = Accelerator(log_with="wandb")
accelerator.init_trackers("p", {"lr": 0.1}, {"wandb": {"id": "loop"}})
model, optimizer = accelerator.prepare(model, torch.optim.SGD(model.parameters(), 0.1))
wandb.watch(model, log="all", log_freq=2)"""],
        training="""for step in range(6):
    loss = model(x).square().mean()
    accelerator.backward(loss); optimizer.step(); optimizer.zero_grad()
    accelerator.log({"loss": loss.item()})
    written("loop", step)
    save_if(step == 2); kill_if(step == 4)
accelerator.end_training()""",
        after=["print(final('loop'))"]),
    Scenario(
        "wandb-trainer", "wandb", "The run of a Trainer", env={**ENV, "WANDB_RUN_ID": "trainer"},
        before=[READER, MODEL + """import transformers
class Net(torch.nn.Linear):
    def forward(self, x): return {"loss": super().forward(x).square().mean()}
class Cues(transformers.TrainerCallback):
    def on_step_begin(self, args, state, control, **_):
        if state.global_step: written("trainer", state.global_step - 1)
        save_if(state.global_step == 2); kill_if(state.global_step == 3)
args = transformers.TrainingArguments("out", max_steps=5, logging_steps=1, report_to="wandb", disable_tqdm=True,
                                      per_device_train_batch_size=2, save_strategy="no", use_cpu=True)
trainer = transformers.Trainer(Net(2, 1), args, train_dataset=[{"x": row} for row in x],
                               callbacks=[Cues()])"""],
        training="trainer.train()",
        after=["wandb.finish()\nprint([(n, row.get('train/loss')) for n, row in final('trainer').items()])"]),
]
