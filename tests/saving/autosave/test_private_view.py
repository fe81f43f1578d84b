"""A file function gives the same result through an Overlay as in plain Python, and changes no real file."""

import os
import subprocess
from pathlib import Path

import pytest
from lib_state import BUILD, PYTHON

PROGRAM = """
import os, shutil, sys
from reitos.autosave.files.views.file_calls import FileCalls
from reitos.autosave.files.views.overlay import Overlay

def error_of(function, *args):
    try:
        function(*args)
    except OSError as error:
        return type(error).__name__

if private := sys.argv[2]:
    FileCalls(Overlay(private, private + "/upper")).install()
open("new", "w").close()
print(eval(sys.argv[1]))
"""
CALLS = {
    "copy_of_link": "shutil.copy2('link', 'copy', follow_symlinks=False), os.readlink('copy')",
    "supported_options": "[os.stat in each for each in (os.supports_fd, os.supports_dir_fd)]",
    "renamed_link": "os.rename('link', 'other'), os.readlink('other'), open('other').read()",
    "chain_of_links": "os.symlink(os.path.abspath('file'), 'b'), os.symlink(os.path.abspath('b'), 'a'), "
                      "os.truncate('a', 1), open('file').read()",
    "hard_link": "os.link('link', 'hard'), open('hard', 'a').write('!'), open('hard').read()",
    "inode": "[entry.inode() == os.lstat(entry).st_ino for entry in os.scandir()]",
    "folder_as_bytes": "os.mkdir('made'), os.chdir('made'), os.getcwdb() == os.fsencode(os.getcwd())",
    "link_as_bytes": "os.readlink(b'link'), os.readlink('link')",
    "pathconf": "os.pathconf('new', 'PC_NAME_MAX')",
    "lchown": "os.lchown('new', -1, -1), os.lchown('link', -1, -1), os.readlink('link')",
    "mknod": "os.mknod('node'), sorted(os.listdir())",
    "removexattr": "error_of(os.setxattr, 'new', 'user.a', b'1'), error_of(os.removexattr, 'new', 'user.a')",
    "remove_of_folder": "error_of(os.remove, 'folder'), error_of(os.unlink, 'folder'), os.listdir('folder')",
    "rmtree_of_file": "error_of(shutil.rmtree, 'file'), shutil.rmtree('file', True), open('file').read()",
    "rmtree_of_link": "bool(error_of(shutil.rmtree, 'shortcut')), os.listdir('shortcut')",
    "rmdir_of_link": "os.remove('folder/inner'), error_of(os.rmdir, 'shortcut'), os.readlink('shortcut')",
    "removals": "os.remove('shortcut'), shutil.rmtree('folder'), shutil.rmtree('folder', True), "
                "error_of(shutil.rmtree, 'folder'), sorted(os.listdir())",
}


def evaluate(call: str, folder: Path, private: str = "") -> str:
    """Returns the printed result of a call in a new folder. With `private`, it goes through an Overlay."""
    (folder / "folder").mkdir(parents=True)
    (folder / "folder/inner").touch()
    (folder / "file").write_text("text")
    (folder / "link").symlink_to("file")
    (folder / "shortcut").symlink_to("folder")
    done = subprocess.run([PYTHON, "-c", PROGRAM, call, private], cwd=folder, capture_output=True, text=True,
                          env=dict(os.environ, PYTHONPATH=str(BUILD / "python")), check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.mark.parametrize("name", CALLS)
def test_call_acts_as_in_plain_python(name, tmp_path):
    viewed = tmp_path / "viewed"
    expected = evaluate(CALLS[name], tmp_path / "plain")
    assert evaluate(CALLS[name], viewed, str(tmp_path / "private")) == expected
    assert sorted(os.listdir(viewed)) == ["file", "folder", "link", "shortcut"]
    assert (viewed / "link").read_text() == "text"
    assert os.listdir(viewed / "folder") == ["inner"]
