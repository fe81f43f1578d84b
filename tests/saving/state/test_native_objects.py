"""Native objects: their properties, types that nothing vouches for, and replayed constructors."""

import os
import subprocess
from pathlib import Path

import pytest
from daemon import BUILD, REPO, Daemon
from idle_notebook import Sleeper
from ml_sessions import crash

# A Tape has a buffer, which is read-only at length 1, and no reducer.
# A Horn's reducer omits every setting. `volume` is a member, `pitch` a getset, and `serial` is read-only.
EXTENSION = r"""
#include <Python.h>
#include <structmember.h>
#include <unistd.h>
typedef struct { PyObject_HEAD int volume; double pitch; } Horn;
static PyObject *get_pitch(Horn *h, void *c) { return PyFloat_FromDouble(h->pitch); }
static int set_pitch(Horn *h, PyObject *v, void *c) { h->pitch = PyFloat_AsDouble(v); return 0; }
static PyObject *get_serial(Horn *h, void *c) { return PyLong_FromLong(getpid()); }
static PyObject *reduce(PyObject *h, PyObject *a) { return Py_BuildValue("O()", Py_TYPE(h)); }
static PyMemberDef members[] = {{"volume", T_INT, offsetof(Horn, volume)}, {0}};
static PyGetSetDef getset[] = {{"pitch", (getter)get_pitch, (setter)set_pitch},
                               {"serial", (getter)get_serial}, {0}};
static PyMethodDef methods[] = {{"__reduce__", reduce, METH_NOARGS}, {0}};
static PyTypeObject type = {PyVarObject_HEAD_INIT(NULL, 0) "horns.Horn", sizeof(Horn),
    .tp_new = PyType_GenericNew, .tp_members = members, .tp_getset = getset, .tp_methods = methods};
typedef struct { PyObject_HEAD int volume, length; char notes[8]; } Tape;
static int init(Tape *t, PyObject *a, PyObject *k) { return PyArg_ParseTuple(a, "i", &t->length) - 1; }
static int view(PyObject *t, Py_buffer *b, int flags)
{
    return PyBuffer_FillInfo(b, t, ((Tape *)t)->notes, ((Tape *)t)->length, ((Tape *)t)->length == 1, flags);
}
static PyBufferProcs buffer = {view};
static PyTypeObject tape = {PyVarObject_HEAD_INIT(NULL, 0) "horns.Tape", sizeof(Tape),
    .tp_new = PyType_GenericNew, .tp_init = (initproc)init, .tp_members = members, .tp_as_buffer = &buffer};
static PyModuleDef definition = {PyModuleDef_HEAD_INIT, "horns", NULL, -1};
PyMODINIT_FUNC PyInit_horns(void)
{
    PyObject *module = PyModule_Create(&definition);
    return PyModule_AddType(module, &type) < 0 || PyModule_AddType(module, &tape) < 0 ? NULL : module;
}
"""


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    folder, python = tmp_path_factory.mktemp("native"), REPO / "build/venv-ml/bin/python"
    include = subprocess.check_output([python, "-c", "import sysconfig; print(sysconfig.get_path('include'))"])
    subprocess.run(["cc", "-shared", "-fPIC", "-I", include.strip(), "-xc", "-", "-o", folder / "horns.so"],
                   input=EXTENSION, text=True, check=True)
    daemon = Daemon(python=python, preload="json", sleep_after=1, env={"PYTHONPATH": str(folder)})
    try:
        yield daemon.start()
    finally:
        daemon.close()


@pytest.fixture
def nb(server, request):
    notebook = Sleeper(server, f"{request.node.name}/a.ipynb")
    yield notebook
    notebook.server.stop_kernel(notebook.kid)


def test_unverified_type_keeps_its_properties_and_its_kernel_awake(nb):
    nb.run("import horns; band = [horns.Horn()]; band[0].volume, band[0].pitch = 11, 440.5")
    assert nb.stays() == "band (horns.Horn) has a native type that is not known to be restored exactly"
    assert nb.text("import reitos.kernel.current as k; print(k.keeper.idle.reasons(True))") == "[]"
    crash(nb)
    notice = nb.shown(nb.run("pass"))
    assert "band (horns.Horn)" in notice and "Not restored" not in notice
    assert nb.text("print(k.keeper.recovery.restored.is_loss())") == "False"
    assert nb.text("print(band[0].volume, band[0].pitch)") == "11 440.5"
    nb.run("band.clear()")
    nb.sleeps()


def test_vouched_type_sleeps(nb):
    nb.run("import horns, reitos.adapters as a; a.Adapter('horns').vouch('horns.*'); horn = horns.Horn()")
    nb.sleeps()


def test_declared_type_returns_from_its_arguments_and_buffer(nb):
    nb.run("""
import horns, numpy, reitos.adapters
adapter = reitos.adapters.Adapter("horns")
adapter.from_buffer("horns.Tape", lambda tape: (min(len(memoryview(tape)), 4),))
tape, read_only, misdeclared = horns.Tape(4), horns.Tape(1), horns.Tape(5)
tape.volume = 11
view, array, flat = memoryview(tape), numpy.asarray(tape), numpy.frombuffer(tape, "u1")
view[:] = b"abcd"
""")
    crash(nb)
    notice = nb.shown(nb.run("pass"))
    assert "read_only" in notice and "misdeclared" in notice
    assert nb.text("print({'read_only', 'misdeclared'} & globals().keys())") == "set()"
    assert nb.text("view[0] = array[1] = flat[2] = 120; print(bytes(tape), tape.volume)") == "b'xxxd' 11"


def test_unsaveable_comm_does_not_lose_the_others(nb):
    nb.run("""
import comm, ipywidgets
slider = ipywidgets.IntSlider(3)
comm.create_comm(target_name='other').on_msg(slider.layout.observe)
comm.create_comm(target_name='refusing').pending = __import__('sys')._getframe()
ipywidgets.Button(description='no variable holds it');""")
    crash(nb)
    nb.run("comms = get_ipython().kernel.comm_manager.comms")
    assert nb.text("print(comms[slider.model_id] is slider.comm)") == "True"
    assert nb.text("print(sum(c.target_name == 'other' for c in comms.values()))") == "1"
    assert "no variable holds it" in nb.text("print(ipywidgets.widgets.widget._instances)")


def test_replayed_constructors(tmp_path):
    subprocess.run([REPO / "build/venv-ml/bin/python", Path(__file__).with_name("replay_checks.py")],
                   env={**os.environ, "PYTHONPATH": str(BUILD / "python")}, cwd=tmp_path, check=True)
