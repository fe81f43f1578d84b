"""A test double of the layers that Transformers fetches from the Hub for a model on a GPU.

They are plain Python, where the real ones have native code and Triton kernels. The package `kernels` loads them
with its own importer, from the folders in LOCAL_KERNELS.
"""

import json

LAYERS = {
    "activation": "".join(f"class {name}(nn.Module):\n    def forward(self, x):\n        return x * 1\n"
                          for name in ("NewGELU", "Gelu", "Silu")),
    "rotary": "class apply_rotary_transformers(nn.Module):\n"
              "    def forward(self, q, k, cos, sin, unsqueeze_dim=1):\n        return q, k\n",
    "liger-kernels": "class LigerRMSNorm(nn.Module):\n"
                     "    def forward(self, x):\n        return x * self.weight\n",
}


def module_name(repository):
    return f"_{repository.replace('-', '_')}_double"


def install(folder):
    """Writes the layers into a new folder, and returns the environment that selects them."""
    for name, body in LAYERS.items():
        build = folder / name / "build/torch-cuda"
        build.mkdir(parents=True)
        (build / "__init__.py").write_text("from . import layers\n")
        (build / "layers.py").write_text(f"from torch import nn\n{body}")
        metadata = {"name": name, "id": module_name(name), "version": 2, "license": "MIT", "python-depends": [],
                    "backend": {"type": "cuda"}}
        (build / "metadata.json").write_text(json.dumps(metadata))
    return {"LOCAL_KERNELS": ":".join(f"kernels-community/{name}={folder / name}" for name in LAYERS)}
