"""An interrupt inside any of our callbacks stops the cell, and leaves the kernel able to save."""

import ast
from pathlib import Path

import pytest
from long_cells import LongCellNotebook, start_daemon

AIM = '''
import signal, sys
from IPython import get_ipython

def callbacks(event):
    return [f for f in get_ipython().events.callbacks[event] if f.__module__.startswith("reitos.")]

def interrupt_in(function, moment):
    """Sends SIGINT when the function is called or returns, for the cell that starts with "# target"."""
    def profile(frame, event, arg):
        if event == moment and frame.f_code is function.__code__:
            if get_ipython().kernel.get_parent("shell")["content"]["code"].startswith("# target"):
                sys.setprofile(None)
                signal.raise_signal(signal.SIGINT)
    sys.setprofile(profile)
'''
LOOP = "done = []\nfor i in range(6):\n    done.append(i)\n    save_if(i == 1); kill_if(i == 3)"


@pytest.fixture(scope="module")
def server():
    daemon = start_daemon()
    Path(daemon.home, "site-packages/aim.py").write_text(AIM)
    yield daemon
    daemon.close()


@pytest.fixture
def nb(server, request):
    notebook = LongCellNotebook(server, request.node.name.replace("[", "-").replace("]", ""))
    notebook.run("import aim")
    yield notebook
    notebook.close()


def has_run_despite_interrupt(nb, function, moment):
    nb.run(f"ran = False\naim.interrupt_in({function}, {moment!r})")
    result = nb.run("# target\nran = True", "error")
    assert result.reply["ename"] == "KeyboardInterrupt"
    assert len(result.of("error")) == 1 and not result.text
    return ast.literal_eval(nb.value("ran"))


def assert_still_protected(nb):
    nb.run_until_killed(LOOP)
    nb.run("%reitos continue")
    assert nb.value("done") == "[0, 1, 2, 3, 4, 5]"


@pytest.mark.parametrize("event", ["pre_execute", "pre_run_cell", "post_execute", "post_run_cell"])
def test_interrupt_in_each_callback(nb, event):
    count = int(nb.value(f"len(aim.callbacks({event!r}))"))
    assert count > 0
    for number in range(count):
        for moment in "call", "return":
            has_run = has_run_despite_interrupt(nb, f"aim.callbacks({event!r})[{number}]", moment)
            assert has_run == event.startswith("post")
    assert_still_protected(nb)


def test_interrupt_while_the_cell_is_prepared(nb):
    assert not has_run_despite_interrupt(nb, "get_ipython().transform_ast", "call")
    assert_still_protected(nb)


def test_interrupt_of_a_cell_with_a_syntax_error_spares_the_next(nb):
    nb.run("aim.interrupt_in(aim.callbacks('pre_run_cell')[0], 'call')")
    assert nb.run("# target\n(", "error").reply["ename"] == "SyntaxError"
    assert nb.value("1 + 1") == "2"
