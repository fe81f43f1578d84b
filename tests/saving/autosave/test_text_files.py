"""The position of a text file during a loop over its lines."""

import subprocess

from daemon import BUILD, VENV

CHECK = r"""
import itertools, random
from reitos.state.objects import text_files
random.seed(0)
for ends, mode, encoding in itertools.product((["\n"], ["\r\n"], ["\n", "\r", "\r\n"]),
                                              (None, "", "\n", "\r\n"),
                                              ("utf-8", "utf-8-sig", "latin-1")):
    lines = ["".join(random.choices("aé", k=random.randrange(9))) + random.choice(ends) for _ in range(60)]
    with open("text", "wb") as file:
        file.write(("".join(lines) + random.choice(["z\n", "z"])).encode(encoding))
    options = {"newline": mode, "encoding": encoding}
    with open("text", **options) as file, open("text", **options) as other:
        file._CHUNK_SIZE, expected = 13, other.readlines()
        assert text_files.newline_mode(file) == mode
        for count, line in enumerate(file, 1):
            other.seek(text_files.position(file))
            text_files.set_newlines(other, file.newlines)
            assert other.newlines == file.newlines or not file.newlines
            assert [line, *other] == expected[count - 1:], (ends, mode, encoding, count)
"""


def test_every_line_is_found_again(tmp_path):
    subprocess.run([VENV / "bin/python", "-c", CHECK], cwd=tmp_path,
                   env={"PYTHONPATH": str(BUILD / "python")}, check=True)
