"""A cell continues inside the script of a `%run`."""

import pytest
from long_cells import CUES, LongCellNotebook, start_daemon

SCRIPT = f"""from __future__ import annotations
import pickle, sys
{CUES}
class Model:
    total: Undefined = 0
def main():
    global steps
    for i in range(6):
        print('step', i)
        model.total += i; steps += 1
        kill_if(i == 4); save_if(i == 2)
model, steps = Model(), 0
if __name__ == '__main__':
    main()
    def later(value: Undefined): return steps
    result = pickle.loads(pickle.dumps(model)).total, later(0), sys.argv
"""
RESULT = "result, model.total, after, '--rate' in sys.argv, sys.modules['__main__'].after"


@pytest.fixture(scope="module")
def daemon():
    made = start_daemon()
    yield made
    made.close()


@pytest.mark.parametrize("option", ["", "-i"])
def test_script_continues(daemon, option):
    notebook = LongCellNotebook(daemon, f"run{option}")
    script = notebook.folder / "train.py"
    script.write_text(SCRIPT)
    notebook.run_until_killed(f"%run {option} train.py --rate 1\nafter = steps + 1")
    script.write_text(SCRIPT.replace("+= i", "-= i"))
    assert "train.py has changed" in notebook.c.execute("%reitos continue --as-saved").reply["evalue"]
    script.write_text(SCRIPT)
    text = notebook.run("%reitos continue").text
    assert text.count("step 3") == text.count("step 5") == 1
    assert notebook.value(RESULT) == "((15, 6, ['train.py', '--rate', '1']), 15, 7, False, 7)"
    notebook.close()


def test_plot_settings_end_with_the_continued_script(daemon):
    notebook = LongCellNotebook(daemon, "plots")
    (notebook.folder / "train.py").write_text(f"import matplotlib\nmatplotlib.rc('font', size=3)\n{CUES}\n"
                                              "for i in range(3): save_if(i == 0); kill_if(i == 2)\n"
                                              "inside = matplotlib.rcParams['font.size']")
    notebook.run("%matplotlib inline\nimport matplotlib\nmatplotlib.rc('font', size=7)")
    notebook.run_until_killed("%run train.py")
    notebook.run("%reitos continue")
    assert notebook.value("inside, matplotlib.rcParams['font.size'], matplotlib.is_interactive()") == (
        "(3.0, 7.0, True)")
    notebook.close()
