"""A kernel's state: its namespace and what belongs to its process, as an image and back.

    report = save(namespace, fd)     # fd: a file or memfd that is written from its start
    report = load(fd, namespace)     # in another process

Both report, for each name, ("exact", None) or ("missing", why). docs/internals/formats.md, "Image",
describes what is in the file. Restoring runs no code of the notebook and opens no file for writing.
"""

import sys

__all__ = ["collect", "load", "save"]


def _import_all():
    global collect, load, save
    import reitos.state.objects.load  # noqa: F401 - for the decoder
    from reitos.state.restoring.image_loader import load
    from reitos.state.saving.image_writer import collect, save


def __getattr__(name):
    if name not in __all__:
        raise AttributeError(f"module 'reitos.state' has no attribute {name!r}")
    _import_all()
    return globals()[name]


# reitos.adapters may be the one that imports this package. The rest needs that module whole, and has to wait.
if "reitos.adapters" not in sys.modules:
    import reitos.state.process.ambient  # noqa: F401 - it notes what the process is like at its start
