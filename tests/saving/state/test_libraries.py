"""State of libraries that keep some of it for themselves, as a user sees it: a kernel that was killed says what
one says that was not."""

import subprocess
from pathlib import Path

import pytest
from daemon import REPO, VENV, Daemon
from live_notebook import Notebook

pytestmark = pytest.mark.extended

JAX = REPO / "build/venv-jax"

OPTIONS = """
import dataclasses, jax, jax.numpy as jnp
jax.config.update('jax_enable_x64', True)
jax.config.update('jax_compilation_cache_dir', '/made/up')
""", """
print(jnp.ones(2).dtype, jax.config.jax_compilation_cache_dir, jax.config.jax_debug_nans)
"""
TREES = """
import dataclasses, functools, jax, jax.numpy as jnp
@jax.tree_util.register_pytree_node_class
class P:
    def __init__(self, a): self.a = a
    def tree_flatten(self): return (self.a,), None
    @classmethod
    def tree_unflatten(cls, aux, children): return cls(*children)
@functools.partial(jax.tree_util.register_dataclass, data_fields=['a'], meta_fields=['b'])
@dataclasses.dataclass
class Q:
    a: P
    b: str
q = Q(P(1.), 'b')
key = jax.random.key(3)
mesh = jax.sharding.Mesh(jax.devices(), ('x',)); device = jax.devices()[0]
double = jax.jit(lambda q: jax.tree_util.tree_map(lambda x: x * 2, q))
""", """
print(double(q).a.a, q.b, jax.tree_util.tree_flatten_with_path(q)[0], jax.random.normal(key),
      mesh, device is jax.devices()[0])
"""
DONATED = """
import jax, jax.numpy as jnp
states = [jnp.ones((2, 3))]
states.append(jax.jit(lambda x: x + 1, donate_argnums=0)(states[0]))
assert states[0].is_deleted()
""", """
print([(x.is_deleted(), x.shape, x.dtype) for x in states], states[1])
"""
MODULES = """
import equinox as eqx, jax, jax.numpy as jnp
class A(eqx.Module):
    w: jax.Array
    def __init__(self, key): self.w = jax.random.normal(key, (2,))
class B(eqx.Module):
    a: A
    n: int = eqx.field(static=True)
b = B(A(jax.random.key(1)), 3)
""", """
print(jax.tree_util.tree_map(jnp.shape, b), A(jax.random.key(1)).w, B(b.a, 4).n,
      [jax.tree_util.keystr(k) for k, _ in jax.tree_util.tree_flatten_with_path(b)[0]])
"""
FLAX = """
import flax, jax
@flax.struct.dataclass
class A:
    x: int
    name: str = flax.struct.field(pytree_node=False, default='a')
class B(flax.struct.PyTreeNode):
    y: int = 1
class C(B):
    z: A = None
c = C(2, A(3, 'b'))
""", """
print(jax.tree.map(lambda x: x * 2, c), flax.serialization.to_state_dict(c),
      flax.serialization.from_state_dict(B(1), {'y': 5}))
"""
KERAS = """
import keras, numpy as np
keras.utils.set_random_seed(3)
@keras.saving.register_keras_serializable('mine')
class D(keras.layers.Layer):
    def build(self, shape): self.w = self.add_weight(shape=(shape[-1], 8))
    def call(self, x): return x @ self.w
i = keras.Input((6,))
x = keras.layers.BatchNormalization()(D()(i))
keras.mixed_precision.set_global_policy('mixed_bfloat16')
m = keras.Model(i, keras.layers.Dense(3, activation='softmax')(keras.layers.Dropout(.5)(x)))
m.compile(optimizer=keras.optimizers.Adam(1e-2), loss='sparse_categorical_crossentropy')
X = np.random.rand(16, 6); y = np.arange(16) % 3
h = m.fit(X, y, epochs=2, verbose=0); layer = m.layers[1]; weight = m.weights[0]
""", """
print(m.predict(X, verbose=0).tolist(), m.fit(X, y, verbose=0).history, h.model is m, layer is m.layers[1],
      type(layer) is D, weight is m.weights[0], keras.layers.Dense(2).name,
      keras.layers.Dense(2).compute_dtype, float(keras.random.normal(())))
"""
TF = """
import numpy as np, tensorflow as tf
tf.random.set_seed(1); v = tf.Variable([1., 2.]); w = v; c = tf.constant([[1, 2]])
@tf.function
def f(x): return x * v
f(tf.constant(2.))
class M(tf.Module):
    def __init__(self): self.d = {'v': v}; self.t = v, w
m = M(); o = tf.keras.optimizers.Adam(); o.build([v])
""", """
print(len(tf.train.list_variables(tf.train.Checkpoint(m=m, o=o).save('saved'))), type(m.t).__name__,
      f(tf.constant(3.)).numpy(), w is v, c.numpy(), tf.random.normal((2,)).numpy())
"""


TESTS = {"jax": {"options": OPTIONS, "trees": TREES, "modules": MODULES, "flax": FLAX, "keras": KERAS,
                 "donated": DONATED},
         "tensorflow": {"functions": TF, "keras": KERAS}}


def environment(folder):
    """It has what is in the runtime's, too. Returns its Python."""
    [site], [runtime] = (list(Path(d).glob("lib/python3*/site-packages")) for d in (folder, VENV))
    (site / "runtime.pth").write_text(f"{runtime}\n")
    python = str(folder / "bin/python")
    subprocess.run([python, "-m", "ipykernel", "install", "--sys-prefix"], check=True, capture_output=True)
    return python


@pytest.fixture(scope="module")
def library(request):
    """(its name, a daemon whose kernels have it)"""
    if request.param == "jax":
        d = Daemon(python=environment(JAX))
    else:
        [packages] = (REPO / "build/venv-tensorflow").glob("lib/*/site-packages")
        d = Daemon(python=str(REPO / "build/venv-ml/bin/python"), env={"PYTHONPATH": str(packages)})
    try:
        yield request.param, d.start()
    finally:
        d.close()


@pytest.mark.parametrize("library, what", [(name, what) for name, tests in TESTS.items() for what in tests],
                         indirect=["library"])
def test_goes_on(library, what):
    name, daemon = library
    setup, check = TESTS[name][what]

    def start(kind):
        notebook = Notebook(daemon, f"{what}-{kind}.ipynb")
        notebook.run(f"import os; os.environ['KERAS_BACKEND'] = {name!r}")
        notebook.run(setup)
        return notebook

    plain = start("plain")
    expected = plain.text(check)
    killed = start("killed")
    killed.calm()
    kinds = [version["kind"] for version in killed.log()["versions"]]  # a slow set-up also takes savepoints
    assert [kind for kind in kinds if kind != "savepoint"] == ["cell", "cell"], "looking for changes makes none"
    killed.kill(killed.pid())
    r = killed.run(check)
    assert r.text == expected + "\n"
    assert "Not restored" not in killed.shown(r)
    for n in plain, killed:
        n.server.stop_kernel(n.kid)
