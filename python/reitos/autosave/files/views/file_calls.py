"""Leads the file functions of Python, and the native ones of common libraries, through an Overlay.

Each wrapper translates its paths, and calls the plain function. While it does so, the wrappers are off in its
thread, so that the Overlay sees the real files. Other native code reads the real files, and its writes fail
(see scratch.py).
"""

from __future__ import annotations

import contextlib
import errno
import functools
import importlib.machinery
import inspect
import io
import os
import pathlib
import shutil
import sys
import threading
from collections.abc import Callable, Iterator
from typing import Any

from reitos.autosave.files.nodes import os_error
from reitos.autosave.files.views.overlay import Overlay
from reitos.patches import import_hooks
from reitos.patches.patching import Patch
from reitos.state.idling.sandbox import WRITE_FLAGS

Function = Callable[..., Any]

READERS = "stat", "lstat", "access", "readlink", "chdir", "statvfs", "pathconf", "listxattr", "getxattr"
CHANGERS = "chmod", "chown", "lchown", "utime", "truncate", "setxattr", "removexattr", "mkfifo", "mknod"
ON_LINKS = "lstat", "lchown", "readlink", "remove", "unlink", "rmdir", "mkdir", "rename", "replace", "rmtree"
# shutil and others look a function up in these sets before they pass it the option.
SUPPORT_SETS = os.supports_dir_fd, os.supports_effective_ids, os.supports_fd, os.supports_follow_symlinks
# The standard library keeps references to file functions in these classes, in some versions.
HOLDERS = ("pathlib", "_NormalAccessor"), ("glob", "_StringGlobber")

FILES = Patch("open, shutil.rmtree, the file functions of os, and those of PyTorch, Arrow, SQLite and others",
              "Only while a set-up runs again: keeps its changes to files in a scratch folder.")


class Entry:
    """Stands for os.DirEntry, which Python code cannot create."""

    def __init__(self, folder: Any, name: Any) -> None:
        self.name = name
        self.path = os.path.join(folder, name)

    def __fspath__(self) -> Any:
        return self.path

    def inode(self) -> int:
        return os.lstat(self.path).st_ino

    def is_symlink(self) -> bool:
        return os.path.islink(self.path)

    def is_junction(self) -> bool:
        return False

    def is_dir(self, follow_symlinks: bool = True) -> bool:
        return os.path.isdir(self.path) and (follow_symlinks or not self.is_symlink())

    def is_file(self, follow_symlinks: bool = True) -> bool:
        return os.path.isfile(self.path) and (follow_symlinks or not self.is_symlink())

    def stat(self, follow_symlinks: bool = True) -> os.stat_result:
        return os.stat(self.path, follow_symlinks=follow_symlinks)


class Entries(contextlib.AbstractContextManager, Iterator):  # type: ignore[type-arg]
    """Stands for the result of os.scandir(). It is no ExitStack, which a rebuild would keep as plumbing."""

    def __init__(self, entries: list[Entry]) -> None:
        self._entries = iter(entries)

    def close(self, *error: object) -> None:
        """Does nothing, because no descriptor is open."""

    __exit__ = close

    def __next__(self) -> Entry:
        return next(self._entries)


class ThreadState(threading.local):
    is_plain = False


class FileCalls:
    """Makes the wrappers for one Overlay. install() puts them in place, and cannot be undone."""

    def __init__(self, overlay: Overlay) -> None:
        self.overlay = overlay
        self._thread = ThreadState()

    @contextlib.contextmanager
    def plainly(self) -> Iterator[None]:
        """Turns the wrappers off in this thread. Call the Overlay's methods only in this block."""
        before = self._thread.is_plain
        self._thread.is_plain = True
        try:
            yield
        finally:
            self._thread.is_plain = before

    def _locate(self, path: object, follows_link: bool = True, dir_fd: int | None = None) -> str | None:
        if not isinstance(path, (str, bytes, os.PathLike)):
            return None
        name = os.fsdecode(path)
        if name in ("", ":memory:") or name.startswith("file:") or "://" in name:
            return None
        if dir_fd is not None:
            name = os.path.join(os.readlink(f"/proc/self/fd/{dir_fd}"), name)
        return self.overlay.locate(name, follows_link)

    def _wrap(self, plain: Function, handle: Function, index: int = 0, keyword: str = "path") -> Function:
        """Returns a wrapper for a function whose argument `index` is a path.

        It calls handle(path in the view, call, *other arguments), where call(real path) calls the function.
        A function that was given bytes gets bytes: h5py accepts no other, and readlink() answers in kind.
        """
        @functools.wraps(plain)
        def wrapper(*args: Any, **named: Any) -> Any:
            if self._thread.is_plain:
                return plain(*args, **named)
            if len(args) == index and keyword in named:
                args = *args, named.pop(keyword)
            if len(args) <= index:
                return plain(*args, **named)
            rest = args[index + 1:]
            with self.plainly():
                follows_link = named.get("follow_symlinks", plain.__name__ not in ON_LINKS)
                path = self._locate(args[index], follows_link, named.get("dir_fd"))
                if path is None:
                    return plain(*args, **named)
                spell = os.fsencode if isinstance(os.fspath(args[index]), bytes) else os.fsdecode
                return handle(path, lambda real: plain(*args[:index], spell(real), *rest, **named),
                              *rest, **named)
        return wrapper

    def translated(self, plain: Function, translate: Callable[[str], str]) -> Function:
        """Returns a wrapper that passes a function's first argument through a method of the Overlay."""
        return self._wrap(plain, self._translating(translate))

    def _translating(self, translate: Callable[[str], str]) -> Function:
        return lambda path, call, *rest, **named: call(translate(path))

    def _instead(self, action: Callable[[str], None]) -> Function:
        return lambda path, call, *rest, **named: action(path)

    def _open_descriptor(self, path: str, call: Function, flags: int, *rest: object, **named: object) -> Any:
        return call(self.overlay.to_open(path, flags))

    def _open_natively(self, path: str, call: Function, mode: str = "r", *rest: object, **named: object) -> Any:
        return call(self.overlay.to_open(path, os.O_RDONLY if mode in ("r", "rb") else os.O_RDWR))

    def _remove_tree(self, path: str, call: Function, ignore_errors: bool = False, *rest: object,
                     **named: object) -> None:
        if not ignore_errors or self.overlay.is_folder(path):
            self.overlay.remove_tree(path)

    def _wrap_open(self, plain: Function) -> Function:
        """Uses an opener, so that the file keeps the name that the program has given."""
        @functools.wraps(plain)
        def wrapper(*args: Any, **named: Any) -> Any:
            if named.get("opener") is None and len(args) < 8:
                named["opener"] = lambda path, flags: os.open(path, flags, 0o666)
            return plain(*args, **named)
        return wrapper

    def _wrap_listing(self, plain: Function) -> Function:
        @functools.wraps(plain)
        def wrapper(path: Any = ".") -> Any:
            if self._thread.is_plain:
                return plain(path)
            with self.plainly():
                folder = self._locate(path)
                if folder is None:
                    return plain(path)
                self.overlay.read.add(folder)
                if self.overlay.is_listed_plainly(folder) and os.path.realpath(path) == folder:
                    return plain(path)
                names: list[Any] = self.overlay.names_in(folder)
            if isinstance(path, bytes):
                names = list(map(os.fsencode, names))
            if plain.__name__ == "listdir":
                return names
            return Entries([Entry(path, name) for name in names])
        return wrapper

    def _wrap_transfer(self, plain: Function) -> Function:
        """Returns a wrapper for os.rename(), os.replace() or os.link()."""
        @functools.wraps(plain)
        def wrapper(src: Any, dst: Any, **named: Any) -> None:
            if self._thread.is_plain:
                plain(src, dst, **named)
                return
            with self.plainly():
                moves = plain.__name__ != "link"
                source = self._locate(src, not moves, named.get("src_dir_fd"))
                target = self._locate(dst, False, named.get("dst_dir_fd"))
                if source and target and moves:
                    self.overlay.move(source, target)
                elif source and moves:
                    raise os_error(errno.EXDEV, src)  # shutil.move() then copies
                else:
                    plain(self.overlay.to_change(source) if source else src,
                          self.overlay.to_create(target) if target else dst, **named)
        return wrapper

    def _wrap_getcwd(self, plain: Function) -> Function:
        """Returns a wrapper for os.getcwd() or os.getcwdb()."""
        @functools.wraps(plain)
        def wrapper() -> Any:
            real = plain()
            if self._thread.is_plain:
                return real
            shown = self.overlay.shown(os.fsdecode(real))
            return os.fsencode(shown) if isinstance(real, bytes) else shown
        return wrapper

    def _wrappers(self) -> list[Any]:
        overlay = self.overlay
        handlers = {
            **dict.fromkeys(READERS, self._translating(overlay.to_probe)),
            **dict.fromkeys(CHANGERS, self._translating(overlay.to_change)),
            **dict.fromkeys(("remove", "unlink"), self._instead(overlay.remove_file)),
            "rmdir": self._instead(overlay.remove_empty_folder),
            "mkdir": self._instead(overlay.make_folder),
            "open": self._open_descriptor,
        }
        of_os = [self._wrap(getattr(os, name), handle) for name, handle in handlers.items()]
        of_os += self._wrap_listing(os.listdir), self._wrap_listing(os.scandir)
        of_os += [self._wrap_transfer(getattr(os, name)) for name in ("rename", "replace", "link")]
        of_os.append(self._wrap(os.symlink, self._translating(overlay.to_create), 1, "dst"))
        of_os += self._wrap_getcwd(os.getcwd), self._wrap_getcwd(os.getcwdb)
        for wrapper in of_os:
            wrapper.__module__ = "os"  # where pickle finds it
        return [*of_os, self._wrap_open(io.open), self._wrap(shutil.rmtree, self._remove_tree)]

    def install(self) -> None:
        wrappers = {id(wrapper.__wrapped__): wrapper for wrapper in self._wrappers()}
        # A module may hold a function from before reitos.isolation has replaced it.
        wrappers |= {id(inspect.unwrap(wrapper)): wrapper for wrapper in wrappers.values()}
        for functions in SUPPORT_SETS:
            functions.update([wrappers[id(plain)] for plain in functions if id(plain) in wrappers])
        for name, module in list(sys.modules.items()):
            if name in ("posix", "_io"):  # the import system uses them
                continue
            for attribute, value in list(getattr(module, "__dict__", {}).items()):
                if id(value) in wrappers:
                    FILES.replace(module, attribute, wrappers[id(value)])
        for name, class_name in HOLDERS:
            holder = getattr(sys.modules.get(name), class_name, None)
            for attribute in dir(holder):
                if wrapper := wrappers.get(id(getattr(holder, attribute))):
                    FILES.replace(holder, attribute, staticmethod(wrapper))
        self._install_for_imports()
        self._install_for_libraries()
        FILES.install(sys.addaudithook, self._audit)

    def _install_for_imports(self) -> None:
        get_code = importlib.machinery.SourceFileLoader.get_code

        def get_shown_code(loader: Any, name: str) -> Any:
            with self.plainly():
                path = self._locate(loader.path)
                is_changed = path is not None and self.overlay.to_open(path, os.O_RDONLY) != path
            if is_changed:
                return loader.source_to_code(pathlib.Path(loader.path).read_bytes(), loader.path)
            return get_code(loader, name)

        FILES.replace(importlib.machinery.SourceFileLoader, "get_code", get_shown_code)

    def _install_for_libraries(self) -> None:
        def wrap(module: str, name: str, handle: Function, index: int, keyword: str) -> None:
            def install(holder: Any) -> None:
                if hasattr(holder, name):
                    FILES.replace(holder, name, self._wrap(getattr(holder, name), handle, index, keyword))
            import_hooks.when_imported(module, install)

        create = self._translating(self.overlay.to_create)
        wrap("torch", "save", create, 1, "f")
        wrap("safetensors.torch", "save_file", create, 1, "filename")
        wrap("cv2", "imwrite", create, 0, "filename")
        wrap("pyarrow", "memory_map", self._open_natively, 0, "path")
        wrap("pyarrow", "input_stream", self._translating(self.overlay.to_read), 0, "source")
        wrap("h5py._hl.files", "make_fid", self._open_natively, 0, "name")
        for module in "sqlite3.dbapi2", "sqlite3":
            wrap(module, "connect", self._translating(self.overlay.to_change), 0, "database")

    def _audit(self, event: str, args: tuple[Any, ...]) -> None:
        """Fails a write that has passed the wrappers by, as io.FileIO does."""
        if event != "open" or not args[2] & WRITE_FLAGS or self._thread.is_plain:
            return
        if sys._getframe(1).f_globals is globals():
            return
        with self.plainly():
            if self._locate(args[0]):
                raise os_error(errno.EACCES, args[0])
