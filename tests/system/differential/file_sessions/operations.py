"""The file operations of a loop over `i`, as notebooks write them.

NAME becomes a folder and a variable of the operation's own. A kill can follow each unindented statement, and
replaces each `CUE`. Rows are unique, and end in "@i" if the loop wrote them; see folders.py.
"""

import enum
from dataclasses import dataclass

PRELUDE = """\
import contextlib, csv, glob, gzip, json, logging.handlers, os, shutil, sqlite3, subprocess, tempfile
from pathlib import Path
from file_cues import cue, end_of
os.umask(0o022)
LARGE = 70 << 20  # over the limit for copies
POOL = 'a', 'b', 'c', 'x/a', 'x/b', 'y/a', 'x', 'y'

def write(path, row, mode='w', size=None):
    with open(path, mode) as file:
        print(row, file=file)
        if size:
            file.truncate(size)

def inputs(folder, size=None):
    os.mkdir(folder)
    for n in range(ITERATIONS):
        write(f'{folder}/{n}', f'{folder} input {n}', size=size)
        os.chmod(f'{folder}/{n}', (0o644, 0o640, 0o755)[n % 3])

def head(path):
    with open(path) as file:
        return file.readline(200).strip().upper()

def sql(path, query, *values):
    with contextlib.closing(sqlite3.connect(path)) as db, db:
        db.execute('pragma synchronous = off')
        return db.execute(query, values).fetchall()
"""


class Kind(enum.Enum):
    REPEATABLE = enum.auto()  # can be undone; if it is not, running it again loses nothing, but may raise
    NEEDS_UNDO = enum.auto()  # can be undone; if it is not, running it again loses content in plain Python too
    IRREVERSIBLE = enum.auto()  # cannot be undone, and is repeatable


@dataclass(frozen=True)
class Operation:
    body: str
    setup: str = ""  # in an earlier cell
    before: str = ""  # the loop
    around: str = ""  # an item of a `with` statement
    after: str = ""
    kind: Kind = Kind.REPEATABLE


RAW, LARGE_RAW = "inputs('NAME/raw')", "inputs('NAME/raw', LARGE)"
TABLE = "sql('NAME/a.db', 'create table done(item, row)')"
INSERT = "sql('NAME/a.db', 'insert into done values(?, ?)', i, f'NAME row @{i}')"
OLD = "write('NAME/a', 'NAME old'); os.chmod('NAME/a', 0o640)"
LARGE_OLD = "write('NAME/a', 'NAME old', size=LARGE)"
LOGGER = "NAME = logging.getLogger('NAME'); NAME.addHandler(logging.%s)"

OPERATIONS = {
    # ---- append ----
    "append": Operation("write('NAME/a', f'NAME @{i}', 'a')", OLD),
    "append_to_new": Operation("write(f'NAME/{i // 3}', f'NAME @{i}', 'a')"),
    "held_log": Operation("print(f'NAME @{i}', file=NAME, flush=True)", around="open('NAME/a', 'w') as NAME"),
    "held_buffered": Operation("NAME.write(f'NAME @{i}\\n')", OLD, "NAME = open('NAME/a', 'a')",
                               after="NAME.close()"),
    "held_csv": Operation("csv.writer(NAME).writerow([i, f'NAME @{i}'])\nNAME.flush()",
                          around="open('NAME/a.csv', 'a', newline='') as NAME"),
    "logger": Operation("NAME.error(f'NAME @{i}')", before=LOGGER % "FileHandler('NAME/a')"),
    # ---- rewrite ----
    "rewrite": Operation("with open('NAME/a', 'w') as file:\n  CUE\n  print(f'NAME @{i}', file=file)", OLD),
    "read_and_rewrite": Operation(
        "Path('NAME/a').write_text(Path('NAME/a').read_text() + f'NAME @{i}\\n')", OLD),
    "counter": Operation("""
count = json.loads(Path('NAME/a').read_text())
with open('NAME/a', 'w') as file:
  CUE
  json.dump(count + 1, file)""", "write('NAME/a', 0)", kind=Kind.NEEDS_UNDO),
    "patch": Operation(
        "with open('NAME/a', 'r+') as file:\n  file.seek(40 * i); print(f'NAME @{i}', file=file)",
        "write('NAME/a', '', size=400)"),
    "replace": Operation("write('NAME/a.tmp', Path('NAME/a').read_text() + f'NAME @{i}')\n"
                         "os.replace('NAME/a.tmp', 'NAME/a')", OLD),
    "replace_by_tempfile": Operation("""
with tempfile.NamedTemporaryFile('w', dir='NAME', delete=False) as file:
  print(f'NAME @{i}', file=file)
os.replace(file.name, 'NAME/a')""", OLD),
    "copy": Operation("shutil.copy2(f'NAME/raw/{i}', 'NAME/a')\nwrite(f'NAME/{i}', head('NAME/a') + f' @{i}')",
                      RAW),
    "mode": Operation("os.chmod(f'NAME/raw/{i}', os.stat(f'NAME/raw/{i}').st_mode ^ 0o011)", RAW),
    # ---- rename ----
    "move": Operation("shutil.move(f'NAME/raw/{i}', 'NAME')", RAW),
    "move_if_present": Operation(
        "if os.path.exists(f'NAME/raw/{i}'):\n  os.rename(f'NAME/raw/{i}', f'NAME/{i}')", RAW),
    "swap": Operation("os.rename('NAME/raw/0', 'NAME/spare')\n"
                      "os.rename(f'NAME/raw/{i % 3 + 1}', 'NAME/raw/0')\n"
                      "os.rename('NAME/spare', f'NAME/raw/{i % 3 + 1}')", RAW, kind=Kind.NEEDS_UNDO),
    "publish_folder": Operation("""
os.makedirs('NAME/tmp/part', exist_ok=True)
write('NAME/tmp/part/a', f'NAME @{i}')
shutil.rmtree(f'NAME/{i}', ignore_errors=True)
os.rename('NAME/tmp', f'NAME/{i}')"""),
    "rename_folder": Operation("os.rename(glob.glob('NAME/step*')[0], f'NAME/step{i}')\n"
                               "write(f'NAME/step{i}/0', f'NAME @{i}', 'a')", "inputs('NAME/step')",
                               kind=Kind.NEEDS_UNDO),
    # ---- link ----
    "symlink_input": Operation("""
Path('NAME/input').unlink(missing_ok=True)
os.symlink(f'raw/{i}', 'NAME/input')
write('NAME/a', head('NAME/input') + f' @{i}', 'a')""", RAW + "; write('NAME/input', 'NAME old')"),
    "link_input": Operation("""
Path('NAME/input').unlink(missing_ok=True)
os.link(f'NAME/raw/{i}', 'NAME/input')
write('NAME/a', head('NAME/input') + f' @{i}', 'a')""", RAW),
    "symlink_latest": Operation("""
os.makedirs(f'NAME/{i}', exist_ok=True)
Path('NAME/latest').unlink(missing_ok=True)
os.symlink(str(i), 'NAME/latest')
write('NAME/latest/a', f'NAME @{i}')"""),
    "append_through_links": Operation("write('NAME/' + ('a', 'hard', 'soft')[i % 3], f'NAME @{i}', 'a')",
                                      OLD + "; os.link('NAME/a', 'NAME/hard'); os.symlink('a', 'NAME/soft')"),
    "link_best": Operation("""
write('NAME/tmp', f'NAME @{i}')
os.replace('NAME/tmp', 'NAME/last')
if i in (0, 2, 4):
  Path('NAME/best').unlink(missing_ok=True)
  CUE
  os.link('NAME/last', 'NAME/best')"""),
    "link_each": Operation("os.link(f'NAME/raw/{i}', f'NAME/{i}')", RAW),
    # ---- delete ----
    "consume": Operation("write('NAME/a', head(f'NAME/raw/{i}') + f' @{i}', 'a')\nos.remove(f'NAME/raw/{i}')",
                         RAW),
    "consume_into_held_log": Operation("""
if os.path.exists(f'NAME/raw/{i}'):
  print(head(f'NAME/raw/{i}') + f' @{i}', file=NAME, flush=True)
  CUE
  os.remove(f'NAME/raw/{i}')""", RAW, around="open('NAME/a', 'w') as NAME"),
    "compress": Operation("""
Path(f'NAME/{i}.gz').write_bytes(gzip.compress(Path(f'NAME/raw/{i}').read_bytes(), mtime=0))
Path(f'NAME/raw/{i}').unlink()""", RAW),
    "scratch_folder": Operation("""
os.makedirs('NAME/tmp', 0o750, exist_ok=True)
write('NAME/tmp/a', f'NAME {i}')
write('NAME/a', head('NAME/tmp/a') + f' @{i}', 'a')
shutil.rmtree('NAME/tmp')"""),
    # ---- rotation ----
    "keep_last": Operation("write(f'NAME/{i}', f'NAME @{i}')\nif i:\n  os.remove(f'NAME/{i - 1}')"),
    "keep_last_folders": Operation("""
os.makedirs(f'NAME/checkpoint-{i}', 0o750, exist_ok=True)
write(f'NAME/checkpoint-{i}/a', f'NAME @{i}')
for old in sorted(glob.glob('NAME/checkpoint-*'))[:-2]:
  shutil.rmtree(old)""", kind=Kind.NEEDS_UNDO),
    "keep_previous": Operation("if os.path.exists('NAME/a'):\n  os.replace('NAME/a', 'NAME/a.1')\n"
                               "write('NAME/a', f'NAME @{i}')", OLD),
    "rotating_logger": Operation("NAME.error(f'NAME @{i}')", before=LOGGER % (
        "handlers.RotatingFileHandler('NAME/a', maxBytes=3 * len('NAME @0 '), backupCount=20)")),
    # ---- skip if done ----
    "skip_if_output": Operation("""
if not os.path.exists(f'NAME/{i}'):
  write('NAME/tmp', f'NAME @{i}')
  CUE
  os.rename('NAME/tmp', f'NAME/{i}')"""),
    "skip_if_started": Operation("""
if not os.path.exists(f'NAME/{i}'):
  with open(f'NAME/{i}', 'x') as file:
    CUE
    print(f'NAME @{i}', file=file)""", kind=Kind.NEEDS_UNDO),
    "skip_if_marked": Operation("""
if not os.path.exists(f'NAME/{i}.done'):
  write('NAME/a', f'NAME @{i}', 'a')
  CUE
  Path(f'NAME/{i}.done').touch()"""),
    "skip_with_held_log": Operation("""
if not os.path.exists(f'NAME/{i}'):
  print(f'NAME log @{i}', file=NAME, flush=True)
  CUE
  write(f'NAME/{i}', f'NAME @{i}')""", around="open('NAME/a', 'a') as NAME"),
    "skip_if_in_database": Operation(f"""
if not sql('NAME/a.db', 'select 1 from done where item = ?', i):
  write(f'NAME/{{i}}', f'NAME @{{i}}')
  CUE
  {INSERT}""", TABLE),
    # ---- SQLite ----
    "database": Operation(INSERT, TABLE),
    "database_wal": Operation("""
with contextlib.closing(sqlite3.connect('NAME/a.db', isolation_level=None)) as db:
  db.execute('pragma synchronous = off')
  db.execute('insert into done values(?, ?)', (i, f'NAME row @{i}'))
  CUE""", TABLE + "; sql('NAME/a.db', 'pragma journal_mode = wal')"),
    "database_transaction": Operation("""
with contextlib.closing(sqlite3.connect('NAME/a.db')) as db, db:
  db.execute('pragma synchronous = off')
  db.execute('insert into done values(?, ?)', (i, f'NAME row @{i}'))
  CUE""", TABLE),
    # ---- large files ----
    "large_append": Operation("write('NAME/a', f'NAME @{i}', 'a')", LARGE_OLD),
    "large_move": Operation("if os.path.exists(f'NAME/raw/{i}'):\n  shutil.move(f'NAME/raw/{i}', f'NAME/{i}')",
                            LARGE_RAW),
    "large_keep_last": Operation("write(f'NAME/{i}', f'NAME @{i}', size=LARGE)\n"
                                 "if i:\n  os.remove(f'NAME/{i - 1}')"),
    "large_replace": Operation("write('NAME/tmp', f'NAME @{i}', size=LARGE)\nos.replace('NAME/tmp', 'NAME/a')",
                               LARGE_OLD),
    "large_rewrite": Operation("write('NAME/a', f'NAME @{i}', size=LARGE)", LARGE_OLD),
    "large_patch": Operation(
        "with open('NAME/a', 'r+') as file:\n  file.seek(20 * i); print(f'NAME @{i}', file=file)",
        "write('NAME/a', '', size=LARGE)", kind=Kind.IRREVERSIBLE),
    # ---- child processes ----
    "child_appends": Operation("os.system(f'echo NAME @{i} >> NAME/a')"),
    "child_creates": Operation("""
os.makedirs(f'NAME/{i}', exist_ok=True)
if not os.path.exists(f'NAME/{i}/a'):
  subprocess.run(f'echo NAME @{i} > a', shell=True, cwd=f'NAME/{i}', check=True)"""),
    "child_moves": Operation("""
if os.path.exists(f'NAME/raw/{i}'):
  write('NAME/a', head(f'NAME/raw/{i}') + f' @{i}', 'a')
  CUE
  subprocess.run(['mv', f'NAME/raw/{i}', 'NAME'], check=True)""", RAW),
    "child_marks": Operation("""
if not os.path.exists(f'NAME/{i}.done'):
  write(f'NAME/{i}', f'NAME @{i}')
  CUE
  subprocess.run(['touch', f'NAME/{i}.done'], check=True)"""),
}

# Calls on a few shared paths, which reach orders that no pattern above has. Many of them fail, on both sides.
POOL_CALLS = (
    "write(FILE, f'NAME STEP @{i}', 'a')", "write(FILE, f'NAME STEP @{i}')", "os.truncate(FILE, 4)",
    "os.replace(FILE, FILE)", "os.replace(FILE, FILE)", "os.link(FILE, FILE, follow_symlinks=False)",
    "os.symlink(os.path.basename(FILE), FILE)", "os.remove(FILE)", "os.chmod(FILE, 0o600 + 8 * i)",
    "shutil.copy(FILE, FILE)", "os.rename(FOLDER, FOLDER)", "os.mkdir(FOLDER, 0o750)", "shutil.rmtree(FOLDER)",
)
# The same through other programs, whose changes become known only afterwards.
POOL_COMMANDS = tuple(f"subprocess.run([{words}], stderr=subprocess.DEVNULL)" for words in (
    "'sh', '-c', f'echo NAME STEP @{i} >> ' + FILE", "'sh', '-c', f'echo NAME STEP @{i} > ' + FILE",
    "'truncate', '-cs4', FILE", "'mv', '-T', FILE, FILE", "'ln', '-PT', FILE, FILE", "'rm', FILE",
    "'ln', '-sT', os.path.basename(FILE), FILE", "'chmod', f'6{i}0', FILE", "'cp', '-T', FILE, FILE",
    "'mv', '-T', FOLDER, FOLDER", "'mkdir', FOLDER", "'rm', '-r', FOLDER"))


def pool_operation(random, iterations):
    lines = []
    for step in range(random.randint(4, 8)):
        call = random.choice(random.choice((POOL_CALLS, POOL_COMMANDS))).replace("STEP", str(step))
        for word, indexes in ("FILE", "012345"), ("FOLDER", "67"):
            while word in call:
                picks = "".join(random.choices(indexes, k=iterations))
                call = call.replace(word, f"'NAME/' + POOL[int('{picks}'[i])]", 1)
        lines.append(f"with contextlib.suppress(OSError): {call}")
    setup = "os.mkdir('NAME/x')\nfor name in POOL[:5]: write(f'NAME/{name}', f'NAME old {name}')"
    return Operation("\n".join(lines), setup, kind=Kind.NEEDS_UNDO)
