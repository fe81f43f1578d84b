"""Prints the worker of a pod that KubeSpawner has made with the chart's hook. Nothing connects to a cluster.

Runs in build/venv-kubespawner, with the chart's files on its path. Arguments, in JSON: the `workers` values
and a profile's `kubespawner_override`.
"""

import asyncio
import json
import sys
from unittest import mock

import reitos_tokens
import reitos_worker_pods
from kubespawner import KubeSpawner
from traitlets.config import Config


async def main(values, override):
    reitos_tokens.read_settings = lambda: {"workers": values | {"enabled": True}, "namespace": "jhub"}
    config = Config()
    config.KubeSpawner.update(
        namespace="jhub", profile_list=[{"display_name": "Small", "kubespawner_override": override}],
        volumes=[{"name": "home", "nfs": {"server": "nfs.invalid", "path": "/"}}],
        volume_mounts=[{"name": "home", "mountPath": "/home/jovyan"}])
    reitos_tokens.configure(config)
    with mock.patch("kubespawner.spawner.load_config"):
        spawner = KubeSpawner(config=config, _mock=True)
    await spawner.load_user_options()
    pod = await spawner.modify_pod_hook(spawner, await spawner.get_pod_manifest())
    owner = spawner.api.api_client.sanitize_for_serialization(pod)
    owner["metadata"]["uid"] = "uid"
    owner["metadata"]["annotations"]["network.example/address"] = "192.0.2.1"  # as a plugin would
    size = reitos_worker_pods.read_size({"memory_mib": 1}, values, owner)
    print(json.dumps(reitos_worker_pods.make_worker(owner, "ada", "a" * 12, size, values, "/run/b")))


asyncio.run(main(*map(json.loads, sys.argv[1:])))
