"""A corrected script continues: freely if the edited code has not run, and otherwise with one option."""

import signal

import pytest
from cli import Cli
from long_cells import CUES, install_cues

RUN = "run", "train.py", "--resume"
HELPER = "SCALE = 1\ncalls = 0\ndef scale():\n    global calls\n    calls += 1\n    return SCALE"
TRAIN = f"""import helper
{CUES}

def step(i):
    return i * helper.scale()

def report(done):
    print("result", donne)

def main():
    done = []
    for i in range(8):
        done.append(step(i))
        print("step", i)
        save_if(i == 2); kill_if(i == 4); save_if(i == 5, "second")
    report(done)

if __name__ == "__main__":
    main()
"""


@pytest.fixture
def cli():
    made = Cli()
    made.env.update(PYTHONPATH=install_cues(made.home), REITOS_STATE_AUTOSAVE="1000000")
    (made.work / "helper.py").write_text(HELPER)
    (made.work / "train.py").write_text(TRAIN)
    made(*RUN, rc=-signal.SIGKILL)
    yield made
    made.close()


def edit(path, old, new):
    assert old in path.read_text()
    path.write_text(path.read_text().replace(old, new))


def test_comments_and_code_that_has_not_run_change_freely(cli):
    script = cli.work / "train.py"
    script.write_text("# Two new lines\n\n" + TRAIN)
    failed = cli(*RUN, rc=1)
    assert failed.out.startswith("step 3\n") and "changes" not in failed.err
    assert 'line 10, in report\n    print("result", donne)' in failed.err
    edit(script, "donne)", "json.dumps(done)")
    assert "SyntaxError" in cli(*RUN, rc=1).err
    edit(script, "json.dumps(done)", "json.dumps(done))")
    edit(script, "import helper", "import helper, json")
    done = cli(*RUN)
    assert done.out == f"step 6\nstep 7\nresult {list(range(8))}\n"
    assert "reitos: With your changes to the script, report()." in done.err


def test_other_edits_need_the_option(cli):
    script = cli.work / "train.py"
    in_main = "line 14 (`print(i)`) of main() in train.py"
    for old, new, named in ("i * h", "-i * h", "step()"), ('"step", i', "i", in_main):
        script.write_text(TRAIN.replace(old, new))
        said = cli(*RUN, rc=2).err
        assert f"{named} has changed" in said and "--apply" in said
    script.write_text(TRAIN.replace("i * h", "-i * h").replace("donne", "done, helper.calls"))
    edit(cli.work / "helper.py", "SCALE = 1", "SCALE = 10")
    done = cli(*RUN, env={**cli.env, "REITOS_CONTINUE": "changed-code"})
    assert done.out.endswith("result [0, 1, 2, -30, -40, -50, -60, -70] 8\n")


def test_edited_constant_applies_with_the_released_option(cli):
    (cli.work / "train.resume").unlink()
    script = cli.work / "train.py"
    script.write_text(f"{CUES}\nSIZE = 0\nEPOCHS = 4\nfor i in range(EPOCHS):\n    save_if(i == 1, 'third')\n"
                      "print(i / SIZE, EPOCHS)")
    cli(*RUN, rc=1)
    edit(script, "SIZE = 0\nEPOCHS = 4", "SIZE = 2\nEPOCHS = 9")
    assert "line 2 (`SIZE = 2`) in train.py" in cli(*RUN, rc=2).err
    done = cli(*RUN, env={**cli.env, "REITOS_CONTINUE": "changed-code"})
    assert done.out == "4.0 9\n"


def test_another_script_does_not_take_over_the_run(cli):
    (cli.work / "other.py").write_text(TRAIN + "print(1)")
    assert "is one of train.py" in cli("run", "other.py", "--resume", "-o", "train.resume", rc=2).err


def test_a_refusal_names_the_file_of_its_line(cli):
    (cli.work / "train.py").write_text(TRAIN.replace("main()", "start()"))
    assert "line 19 (`main()`) in train.py" in cli(*RUN, rc=2).err


def test_an_obstacle_names_the_file_of_its_line(cli):
    (cli.work / "other.py").write_text("""def clean_up():
    try: pass
    finally: read_caller()
def read_caller():
    from reitos.state.frames import frame_reader
    frame = __import__("sys")._getframe(1)
    code_map = frame_reader.source_of(frame.f_code)[1]
    frame_reader.Stack(frame, code_map.body, code_map.calls[frame.f_lasti])
clean_up()""")
    assert "line 3 in other.py is in a `finally`" in cli("run", "other.py", "--resume", rc=1).err
