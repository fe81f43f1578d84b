import json

from http_mock import serving
from scenario import Scenario

START = """mlflow.set_experiment("mine")
client, run = mlflow.MlflowClient(), mlflow.start_run(run_name="outer")
mlflow.log_param("lr", 0.1)
inner = mlflow.start_run(nested=True)
mlflow.log_metric("loss", 3, 0)
mlflow.log_metric("loss", 2, 1, synchronous=False)"""
END = """mlflow.log_metric("loss", 1, 2); mlflow.log_text("done", "note.txt"); mlflow.end_run()
mlflow.flush_async_logging()
print(mlflow.active_run().info.run_name, mlflow.get_run(inner.info.run_id).info.status)
print(sorted((m.step, m.value) for m in client.get_metric_history(inner.info.run_id, "loss")))
mlflow.end_run()
print(len(mlflow.search_runs()), client.get_run(run.info.run_id).data.params)"""


def reply(request, body):
    if "get-history" in request.path:  # only a continued run asks, and no row follows its savepoint here
        request.server.requests.remove((request.command, request.path))
        return {}
    status = json.loads(body or "{}").get("status", "RUNNING")
    info = {"run_id": "1" * 32, "run_name": "remote", "experiment_id": "0", "status": status,
            "lifecycle_stage": "active"}
    return {"run": {"info": info}, "run_info": info}


SCENARIOS = [
    Scenario("mlflow-files", "mlflow-skinny", "Nested runs in a folder", overlay=None, extended=True,
             env={"MLFLOW_ALLOW_FILE_STORE": "true"},
             before=["import mlflow\nmlflow.set_tracking_uri('runs')", START], after=[END]),
    Scenario("mlflow-sqlite", "mlflow-skinny", "Nested runs in SQLite",
             before=["import mlflow\nmlflow.set_tracking_uri('sqlite:///runs.db')", START], after=[END]),
    Scenario("mlflow-server", "mlflow-skinny", "A run on a server, in a continued loop", overlay=None,
             extended=True, service=lambda: serving(reply),
             before=["import mlflow, os\nmlflow.set_tracking_uri(os.environ['SERVICE_URL'])",
                     "client = mlflow.MlflowClient()"],
             training="""with mlflow.start_run() as run:
    for step in range(4):
        kill_if(step == 2)
        mlflow.log_metric("loss", step, step)
        save_if(step == 1)""",
             after=["print(mlflow.active_run(), client.get_run(run.info.run_id).info.run_name)"]),
]
