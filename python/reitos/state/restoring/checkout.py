"""Makes a kernel's state that of another version, in the running process. Objects that are the same in both
stay where they are, and so do those that cannot be saved and were there already."""

import contextlib
import re
import sys

from reitos.state.common.restored import RUNNING_CELL, Report, missing_of, shown
from reitos.state.daemon.channel import close_all
from reitos.state.daemon.link import Refusal
from reitos.state.objects import load_notes
from reitos.state.pytorch import torch_options
from reitos.state.restoring import placement
from reitos.wording.messages import message

DURABLE_S = 30  # for what has changed since the last version


class Checkout:
    def __init__(self, host, link, queue, changes, cells, saver, background, recovery):
        self.host, self.link, self.queue = host, link, queue
        self.changes, self.cells, self.saver = changes, cells, saver
        self.background, self.recovery = background, recovery

    def load_version(self, version, shell=None, here=None, names=(), lineage=None, resumes=False, **options):
        """(the daemon's answer, report) of a version that is loaded as state.load() does it. Of the dict
        `names`, which is the state of version `here`, those stay that are the same in both."""
        from reitos.state.objects import generators
        from reitos.state.restoring import image_loader
        answer, image = self.saver.ask("checkout", version=version, here=here, lineage=lineage)
        try:
            if not image:
                raise Refusal("the daemon sent no state")
            if resumes:
                self.recovery.before_load.emit(image)
                # Only a load finds and reports what an object has lost, so these must not stay in place.
                reloaded = self.changes.connected(load_notes.inexact_variables)
                answer["same"] = [name for name in answer["same"] if name not in reloaded]
            stay = {n: names[n] for n in answer["same"] if n in names}
            with contextlib.nullcontext() if "changes" in options else generators.trial_load():
                report = image_loader.load(image[0], self.host.namespace, shell, packs=image[1:], stay=stay,
                                           **options)
            if lineage or "other_lineage" in answer:  # what is not loaded stays in that history
                self.recovery.unloaded.adopt(0, Report())
            elif "changes" in options:  # it becomes the kernel's state
                self.recovery.unloaded.adopt(answer["version"], report, options.get("into"))
            return answer, report
        finally:
            close_all(image)

    def stand_at(self, version):
        """The names are those of another version, and the next save tells differences from it."""
        self.recovery.on_checkout()
        self.cells.on_checkout()
        self.saver.on_checkout()
        self.queue.move_to(version)

    def settled(self):
        """The number of the version that the kernel's state is; what has changed since the last one becomes
        one of its own. None: it cannot be saved now."""
        if self.saver.off or self.changes.whole or not self.link.welcomed or self.queue.after_autosave:
            return None
        with self.cells.unfinished():
            self.background.compare(cell=self.cells.savepoint_record())
        if self.queue.waiting and not self.queue.wait_until_durable(self.queue.seq, DURABLE_S):
            return None
        return None if self.changes.whole else self.queue.version

    def run(self, version, lineage=None, resumes=False):
        """As replace(), and then gives the new variables the GPU memory of the old."""
        missing, gone, notes = self.replace(version, lineage=lineage, resumes=resumes)
        return missing, gone, notes + placement.after_checkout(self.host)

    def replace(self, version, head=None, lineage=None, continues=False, resumes=False):
        """The count of cells and In[] go on. Returns (names that are missing, names that are gone, sentences).
        `head`: the parent of the next version, if that is not to be `version`; 0 for none.
        `lineage`: another history that has `version`. The state is then saved in the kernel's own.
        `continues`: `version` is a savepoint, and the caller resumes its cell.
        `resumes`: it is the notebook's last state. In both cases, files from another machine come with it.
        A fork, which continues a savepoint of another history, gets no files here and is not saved yet."""
        notes, made, ns = [], {}, self.host.namespace
        self.changes.load_all()
        here, names = self.settled(), self.saver.variables() | self.saver.capture_files()
        if lineage:
            here = None
        modes = torch_options.capture_scoped()
        answer, report = self.load_version(version, here=here, names=names, notes=notes, into=made,
                                           changes=self.changes, lineage=lineage,
                                           resumes=resumes or (continues and not lineage))
        if lineage := answer.get("other_lineage", lineage):
            head = 0
        held = self.saver.held.at(answer["started"]) & missing_of(report).keys()
        stay = {*answer["same"], *held, *made}
        gone = [n for n in names if n in ns and n not in stay]
        for name in gone:
            del ns[name]
        ns.update(made)
        if "autosave" in answer and not continues:  # nothing will exit the cell's `with` blocks
            ns.pop(RUNNING_CELL, None)
            if "torch" in sys.modules and (failure := torch_options.restore(sys.modules["torch"], modes)):
                notes.append(failure)
        out = ns.get("_oh")
        if isinstance(out, dict):
            out.clear()
            out.update((int(n[1:]), v) for n, v in list(ns.items()) if re.fullmatch(r"_\d+", str(n)))
        self.stand_at(answer["version"] if head is None else head)
        if head is not None:
            self.changes.forget()
        if lineage and not continues and not self.saver.off:
            self.saver.savepoint(0)
        if held:
            notes.append(message("unsaveable-left-unchanged", names=", ".join(sorted(held))))
        return ({n: why for n, why in missing_of(report).items() if n not in held},
                [n for n in gone if shown(n)], notes)
