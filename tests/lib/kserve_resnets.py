"""Serves timm's pretrained ResNet-18 and ResNet-50 with KServe's Python server, on a loopback port.

Prints the URL, and exits when its standard input closes. The networks are evaluated straight from their
weights, which saves installing timm and torchvision."""

import asyncio
import itertools
import os
import socket
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import kserve
import torch
import torch.nn.functional as F
from huggingface_hub import hf_hub_download
from kserve.model_server import FASTAPI_APP_IMPORT_STRING
from kserve.protocol.rest.server import RESTServer
from safetensors.torch import load_file

IMAGE_SIZE = 64  # instead of 224, so that one CPU core sustains enough requests for short runs
DEVICE = ThreadPoolExecutor(1)  # both models share one thread, as they would one GPU


def convolve(weights, x, convolution, normalization, stride=1):
    kernel = weights[f"{convolution}.weight"]
    x = F.conv2d(x, kernel, stride=stride, padding=kernel.shape[-1] // 2)
    names = "running_mean", "running_var", "weight", "bias"
    return F.batch_norm(x, *(weights[f"{normalization}.{name}"] for name in names))


def residual_block(weights, x, name, stride):
    depth = 3 if f"{name}.conv3.weight" in weights else 2
    y = x
    for i in range(1, depth + 1):
        y = convolve(weights, y, f"{name}.conv{i}", f"{name}.bn{i}", stride if i == depth - 1 else 1)
        y = y.relu() if i < depth else y
    if f"{name}.downsample.0.weight" in weights:
        x = convolve(weights, x, f"{name}.downsample.0", f"{name}.downsample.1", stride)
    return (x + y).relu()


def resnet(weights, x):
    x = F.max_pool2d(convolve(weights, x, "conv1", "bn1", 2).relu(), 3, 2, 1)
    for layer in range(1, 5):
        for block in itertools.count():
            if f"layer{layer}.{block}.conv1.weight" not in weights:
                break
            x = residual_block(weights, x, f"layer{layer}.{block}", 2 if layer > 1 and block == 0 else 1)
    return F.linear(x.mean((2, 3)), weights["fc.weight"], weights["fc.bias"])


class ResNet(kserve.Model):
    def __init__(self, name):
        super().__init__(name)
        self.weights = load_file(hf_hub_download(f"timm/{name}.a1_in1k", "model.safetensors"))
        self.ready = True

    async def get_input_types(self):
        return [{"name": "images", "datatype": "FP32", "shape": [-1, 3, IMAGE_SIZE, IMAGE_SIZE]}]

    async def get_output_types(self):
        return [{"name": "classes", "datatype": "INT64", "shape": [-1]}]

    async def predict(self, payload, headers=None):
        images = torch.tensor(payload.inputs[0].as_numpy())
        logits = await asyncio.wrap_future(DEVICE.submit(resnet, self.weights, images))
        output = kserve.InferOutput("classes", [len(logits)], "INT64", logits.argmax(1).tolist())
        return kserve.InferResponse(payload.id or "", self.name, [output])


def exit_with_parent():
    sys.stdin.read()
    os._exit(0)


def main():
    url_output = os.fdopen(os.dup(1), "w")
    os.dup2(2, 1)  # KServe logs to the standard output
    threading.Thread(target=exit_with_parent, daemon=True).start()
    models = kserve.ModelServer(enable_grpc=False)
    for name in "resnet18", "resnet50":
        models.register_model(ResNet(name))
    # ModelServer.start() would listen on all interfaces.
    listener = socket.create_server(("127.0.0.1", 0), backlog=1024)
    listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    server = RESTServer(FASTAPI_APP_IMPORT_STRING, models.dataplane, models.model_repository_extension, 0)
    print(f"http://127.0.0.1:{listener.getsockname()[1]}", file=url_output, flush=True)
    server.run([listener])


if __name__ == "__main__":
    main()
