"""Operations whose files a module of the user prepares when it is imported, which every restore does again.

The set-up writes the module, and `NAME` is that module in the loop. A seed imports it in the set-up or in the
long cell. The operations have seeds of their own, so that those of operations.py keep their sessions.
"""

from dataclasses import replace
from random import Random

from file_sessions.operations import Kind, Operation

HEAD = """\
import atexit, datetime, fcntl, gzip, logging, mmap, os, shutil, sqlite3, subprocess, sys, tempfile, time
from pathlib import Path
"""
RESULT = "write(f'NAME/out/{i}', f'NAME @{i}')"
APPEND = "write('NAME/a', f'NAME @{i}', 'a')"
LOGGER = "log = logging.getLogger('NAME'); log.propagate = False\n"


def module(name, text):
    """Returns the statement that writes a module."""
    return f"write('{name}.py', {HEAD + text!r})\n"


def imported(text, body, setup="", **parts):
    return Operation(body, module("NAME_module", text) + setup, kind=Kind.NEEDS_UNDO, **parts)


IMPORTS = {
    # ---- logs and open files ----
    "import_handler": imported(
        LOGGER + "log.addHandler(logging.FileHandler('NAME/a', mode='w')); log.error('NAME start')",
        "NAME.log.error(f'NAME @{i}')"),
    "import_basic_config": imported(
        "logging.basicConfig(filename='NAME/a', filemode='w', force=True); logging.error('NAME start')",
        "logging.error(f'NAME @{i}')"),
    "import_held": imported("file = open('NAME/a', 'w'); file.write('NAME header\\n')",
                            "NAME.file.write(f'NAME @{i}\\n')", after="NAME.file.close()"),
    "import_held_unsaved": imported(  # no savepoint has the default of an argument
        "def log(row, file=open('NAME/a', 'w')): print(row, file=file, flush=True)\nlog('NAME header')",
        "NAME.log(f'NAME @{i}')"),
    "import_held_twice": imported(
        "file = open('NAME/a', 'w')\ndef log(row, file=file): print(row, file=file, flush=True)",
        "NAME.log(f'NAME first @{i}')\nprint(f'NAME second @{i}', file=NAME.file, flush=True)"),
    "import_descriptor": imported(
        "def log(row, fd=os.open('NAME/a', os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o666)): os.write(fd, row)",
        "NAME.log(f'NAME @{i}\\n'.encode())"),
    "import_header": imported("with open('NAME/a', 'a') as file: print('NAME header', file=file)", APPEND),
    "import_pathlib": imported("Path('NAME/a').write_text('NAME header\\n')", APPEND),
    "import_exclusive": imported("Path('NAME/a').unlink(missing_ok=True); open('NAME/a', 'x').close()", APPEND),
    "import_database": imported("""\
def add(row, db=sqlite3.connect('NAME/a.db')):
    with db: db.execute(*row)
for query in 'pragma synchronous = off', 'drop table if exists done', 'create table done(row)': add([query])""",
                                "NAME.add(['insert into done values(?)', [f'NAME @{i}']])"),
    # ---- names ----
    "import_clears": imported("shutil.rmtree('NAME/out', ignore_errors=True); os.makedirs('NAME/out')", RESULT),
    "import_empties": imported("""\
from os import remove
os.makedirs('NAME/out', exist_ok=True)
for path in Path('NAME/out').glob('*'): remove(path)""", RESULT),
    "import_rotates": imported("if os.path.exists('NAME/a'): os.rename('NAME/a', 'NAME/a.old')", APPEND),
    "import_moves_folder": imported(
        "if os.path.exists('NAME/out'): shutil.move('NAME/out', 'NAME/old')\nos.mkdir('NAME/out')", RESULT),
    "import_replaces": imported(
        "Path('NAME/new').write_text('NAME header\\n'); os.replace('NAME/new', 'NAME/a')", APPEND),
    "import_queue": imported("for n in range(8): Path(f'NAME/{n}').write_text(f'NAME input {n}')",
                             "os.rename(f'NAME/{i}', f'NAME/{i}.done')"),
    "import_dated": imported("RUN = Path(f'NAME/run-{time.time_ns()}'); (RUN / 'out').mkdir(parents=True)",
                             "write(NAME.RUN / f'out/{i}', f'NAME @{i}')",
                             after="os.rename(NAME.RUN, 'NAME/run')"),
    "import_dated_default": imported("""\
import dataclasses, functools
RUN = f'NAME/run-{time.time_ns()}'; os.mkdir(RUN)
def positional(name, folder=RUN, missing=dataclasses.MISSING):
    assert missing is dataclasses.MISSING
    return f'{folder}/{name}'
def decorate(function):
    return functools.wraps(function)(lambda: function())
@decorate
def keyword(*, path=Path(RUN, 'keyword')): return path
@dataclasses.dataclass
class Options:
    folder: str = RUN
    @classmethod
    def path(cls, path=RUN + '/method'): return path
def paths(): return positional('a'), keyword(), Options().folder + '/field', Options.path()""",
                                     "for path in NAME.paths(): write(path, f'NAME @{i}')",
                                     after="os.rename(NAME.RUN, 'NAME/run')"),
    "import_dated_log": imported(LOGGER + """\
def prepare():
    folder = f'NAME/{datetime.datetime.now():%Y-%m-%d_%H%M%S_%f}'
    os.mkdir(folder)
    shutil.copy(__file__, folder)
    log.addHandler(logging.FileHandler(f'{folder}/a'))
prepare()""", "NAME.log.error(f'NAME @{i}')",
                                 after="Path(NAME.log.handlers[0].baseFilename).parent.rename('NAME/run')"),
    "import_numbered": imported("RUN = f\"NAME/run{len(os.listdir('NAME'))}\"; os.mkdir(RUN)",
                                "write(f'{NAME.RUN}/{i}', f'NAME @{i}')"),
    # ---- programs ----
    "import_system": imported("os.system('rm -rf NAME/out'); os.mkdir('NAME/out')", RESULT),
    "import_shell": imported("subprocess.run('rm -rf out && mkdir out', shell=True, cwd='NAME', check=True, "
                             "capture_output=True)", RESULT),
    "import_redirects": imported("os.system('echo NAME header > NAME/a')", APPEND),
    "import_reads_program": imported("assert subprocess.check_output(['echo', 'x']) == b'x\\n'\n"
                                     "assert os.system('test -e NAME/missing') != 0", APPEND),
    # ---- other modules ----
    "import_nested": imported("import colorsys, NAME_inner", APPEND,
                              module("NAME_inner", "open('NAME/a', 'w').close()")),
    "import_lazy": imported("def prepare(): import NAME_inner", f"NAME.prepare()\n{APPEND}",
                            module("NAME_inner", "open('NAME/a', 'w').close()")),
    # ---- what the module needs ----
    "import_reads_back": imported("""\
Path('NAME/a').write_text('NAME header\\n')
assert Path('NAME/a').read_text() == 'NAME header\\n'
with tempfile.TemporaryDirectory() as folder:
    assert os.stat(folder).st_mode & 0o777 == 0o700
    Path(folder, 'x').write_text('x')
    assert subprocess.check_output(['cat', f'{folder}/x']) == b'x'
del folder""", APPEND),
}
HOLDING = [f"import_{name}" for name in ("held", "held_twice", "held_unsaved", "descriptor", "database", "lazy",
                                         "handler")]
IMPORT = "import NAME_module as NAME\n"
PATH = "import importlib, sys; sys.path.insert(0, os.getcwd()); importlib.invalidate_caches()\n"


def with_import(operation, random):
    """Returns the operation with its import statement, in the set-up or before the loop."""
    setup = operation.setup + PATH
    if random.random() < 0.5:
        return replace(operation, setup=setup + IMPORT)
    return replace(operation, setup=setup, before=IMPORT + operation.before)


def choose(seed):
    """Returns the operations of a seed. Any len(IMPORTS) seeds in a row use all of them."""
    names = list(IMPORTS)
    first = names.pop(seed % len(names))
    return [first, *Random(seed).sample(names, 3)]
