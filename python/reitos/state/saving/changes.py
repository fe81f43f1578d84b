"""What has changed since the last save, so that a save costs what changed and not what is there.

The namespace is the truth: a name that is new, gone or bound to something else is seen by looking. What
may have changed inside of a value is known from the names that a cell and the functions it reaches
mention, and from the objects that those share with others, as it was when the cell began: it may have taken
apart since what it used. All other names are left out of the image, as they were. That is a hint and no
proof: until look() has compared everything, a state is provisional.
"""

import contextlib
import functools
import re
import sys
import types

from reitos import _state
from reitos.analysis.mentions import mentions
from reitos.state.common.errors import SaveTooLarge
from reitos.state.common.restored import shown
from reitos.state.common.timers import timers
from reitos.state.common.user_code import own_modules
from reitos.state.objects import findings
from reitos.state.process import library_state, modules, secret_values
from reitos.state.pytorch import device_memory
from reitos.state.saving.time_budget import Costs, SaveTooSlow
from reitos.state.saving.watchdog import Watchdog

ROUNDS = 4
DISTURBANCES_MAX = 5  # encodings in which a library's thread has changed its objects
FAILED_READS_MAX = 8  # of device memory in one save; each makes it start again
OUTPUTS, OUTPUT = {"_", "__", "___", "Out", "_oh"}, re.compile(r"_\d+")  # are saved as _1, _2, ...


def reached(touched, names, odd=None):
    """Those of `names` that code may use which mentions `touched`, without what they lead to: results also by
    way of _ and Out, and what is left in modules (modules.py) in any way. `odd`: _state.odd_keys(names)."""
    results = () if OUTPUTS.isdisjoint(touched) else _state.result_names(names)
    odd = _state.odd_keys(names) if odd is None else odd
    return {*(names.keys() & touched), *odd, *results} - {None}


# What may draw in pyplot's figures without having them, by the words of its code and by its packages.
DRAWS = re.compile("plot|hist|draw|fig|show|chart|graph|heat|render")
DRAWERS = {"matplotlib", "mpl_toolkits", "pylab", "seaborn"}
SHOWS = re.compile("widget|interact|tqdm|trange|progress|display")  # likewise, in what a page shows
SHOWERS = {"ipywidgets", "ipympl", "tqdm", "comm"}


def is_far(name):
    """What the notebook has left in modules, and may be large: code reaches it by way of those only."""
    return (name.startswith((modules.FIGURE, modules.COMM)) or name in modules.TREES
            or library_state.is_entry(name) or modules.of_own_module(name))


def package_of(v):
    """Top-level name of where the code of a value comes from."""
    if isinstance(v, types.ModuleType):
        return v.__name__.partition(".")[0]
    code = isinstance(v, (type, types.FunctionType, types.BuiltinFunctionType))
    return str(getattr(v if code else type(v), "__module__", "")).partition(".")[0]


class Known:
    """A name as it was written last. `root`: whether its value lies with it, so that others refer to it
    there. `imports`: names whose objects it refers to; `inner`: those of them of which it is not only
    the value itself. `codes`: of functions that lie with it."""
    __slots__ = ("identity", "digest", "root", "imports", "inner", "codes")

    def __init__(self, identity, digest, root, imports, inner, codes):
        self.identity, self.digest, self.root = identity, digest, root
        self.imports, self.inner, self.codes = imports, inner, codes or ()


class Expected:
    """As Known, of a restored name whose value is not made yet (late.py)."""

    digest, root, codes = b"", True, ()

    def __init__(self, identity, imports, inner):
        self.identity, self.imports, self.look = identity, imports, inner

    @functools.cached_property
    def inner(self):
        return self.look()


class Changes:
    """`watch`: the system tells which pages of large buffers were written; else they are hashed."""

    def __init__(self, namespace, watch=True):
        self.namespace = namespace
        self.buffers = _state.buffers(watch)
        self.slow = {}     # objects whose reducers took long: save() leaves them to look(), or to lineage
        self.costs = Costs()
        self.watchdog = Watchdog()
        self.sizes = {}  # bytes of the large names, as last encoded
        self.changed_buffers = {}  # only while encoding; see enc_changed_buffers()
        self.altered = set()  # large names that a delta has changed; oversized.py clears it
        self.again = set()  # names that the last image has in other words, though nothing has changed them
        self.unchanged = False  # the last save() differed only in the results of cells and the ambient state
        self.encoding = False  # an image is being made; other threads may read this
        self.streaming = None  # streaming.Streaming; None: images hold all buffers
        self.rewritten = None  # during a savepoint in a loop: addresses that it rewrites (rewrites.py)
        self.late = None   # late.Late, while values of the restored state are still to be made
        self.forget()

    def forget(self):
        """The last state is not to be had: the next save has everything."""
        if self.late is not None:
            self.late.all()
        self.names = {}    # name -> Known; the ambient state is None
        self.identities = {}  # name -> Known.identity, for _state.rebound(); without the ambient state
        self.odd = set()   # those of them that are no identifiers
        self.users = {}    # name -> names that refer to its objects
        self.report = {}   # name -> (how, why), as encode() gives it; also the paths in `lost`
        self.missing = {}  # the entries of `report` that are "missing"
        self.lost = {}     # name -> {path: why} of resources in it that were saved as placeholders
        self.just_lost = {}  # the same, of the last call of encode()
        # Names that were not written since they were restored, in which code of libraries had a hand ->
        # whether they have been compared since.
        self.foreign = {}
        self.whole = True
        self.last_written = set()  # names of which the last image may have a value
        self.withdrawn = set()  # the same, if that image was withdrawn
        _state.forget(self.buffers)

    def withdraw(self):
        """Makes the next image a delta of the state before the last image, which will never be stored.

        The next image writes again all that the last one wrote. What it leaves out is the same in both states.
        """
        self.withdrawn = self.last_written
        _state.withdraw(self.buffers)

    def forget_slow(self):
        """The next save calls and measures slow reducers again."""
        self.slow.clear()

    def load_all(self):
        """Completes a lazy restore, for code that may read any variable."""
        if self.late is not None:
            self.late.all()

    # ---- who has to do with whom ----

    def related(self, name):
        """Names that are written whenever this one is: it refers to their objects, or they to inner ones of
        its own, which are told by numbers that may change."""
        known = self.names.get(name)
        if known is not None:
            yield from known.imports
        for user in self.users.get(name, ()):
            if name in self.names[user].inner:
                yield user

    def connected(self, names):
        """Returns the variables with all that share objects with them, directly or through others."""
        found = set(names)
        todo = list(found)
        while todo:
            name = todo.pop()
            more = {*self.related(name), *self.users.get(name, ())} - found
            found |= more
            todo += more
        return found

    def mentioned(self, name):
        """Names that the functions which lie with this one may change; None: any. What could not be saved is
        not known, and may do anything."""
        known = self.names.get(name)
        if known is None:
            return set()
        if (known.digest is None or self.has_vital_loss(name)) and name is not None and name.isidentifier():
            return None
        return mentions(known.codes)

    def closed(self, only, names, odd=None):
        """Those of `names` that are in `only`, with all that are related. None: that may be anything."""
        todo, seen, words = [None, *only], {None, *only}, set(only)
        odd = _state.odd_keys(names) if odd is None else odd
        far = {n for n in odd if n is not None and is_far(n)}
        while todo:
            name = todo.pop()
            more = self.mentioned(name)
            if more is None:
                return None
            words |= more
            more.update(self.related(name))
            more = {n for n in more if n in names or n in self.names} - seen
            if not todo and not more:
                more = self.led_to(far - seen, seen, words, names)
            seen |= more
            todo += more
        return seen & names.keys()

    @staticmethod
    def led_to(far, used, words, names):
        """Those of `far` that code may reach which uses the names `used` and mentions `words`."""
        if not far:
            return set()
        words = {word for word in words if word.isidentifier()}
        packages = {package_of(names[n]) for n in used if n in names and n.isidentifier()}
        own = not {m.partition(".")[0] for m in own_modules}.isdisjoint(packages | words)
        draws = not DRAWERS.isdisjoint(packages) or any(map(DRAWS.search, words))
        shows = not SHOWERS.isdisjoint(packages) or any(map(SHOWS.search, words))
        calls = packages - {"builtins"} or not words.isdisjoint(sys.modules)  # may run a library's code
        return {n for n in far if own or calls and library_state.may_change_inside(n, names[n]) or (
            draws if n.startswith(modules.FIGURE) else n.startswith(modules.COMM) and shows)}

    def begin(self, names, touched, changed, gone):
        """What a cell that mentions `touched` may have changed. The rest is the result of _state.rebound()."""
        odd = self.odd.difference(gone).union(_state.odd_keys(changed))
        near = {n for n in reached(touched, names, odd) if not is_far(n)}
        only = {*touched, *near, *changed, *self.withdrawn}
        for name in *gone, *(changed.keys() & self.names.keys()):
            only |= self.users.get(name, set()) & names.keys()
        same = [names[name] for name in only & names.keys()]  # `model.fit()` is shown, and so is _3, too
        only.update(_state.names_bound_to(names, same))
        return self.closed(only, names, odd)

    def stale(self, info, only):
        """Names left out that refer to a value which is no longer there: it cannot be saved any more, or lies
        with another name now."""
        found = set()
        for name, (_, root, *_) in info.items():
            if not root and name in self.names and self.names[name].root:
                found |= self.users.get(name, set())
        return found - only - {None}

    def same(self, info):
        """Names that were only looked at, and to which nothing refers that was written with them."""
        if self.whole:
            return set()
        used = {other for found in info.values() for other in found[2]}
        used |= self.withdrawn  # the store lacks what is known of these
        return {name for name, (digest, _, imports, _, _, _) in info.items()
                if digest is not None and not imports and name not in used and name in self.names
                and self.names[name].digest == digest and not self.names[name].imports} - {None}

    # ---- saving ----

    def encode(self, names, ambient, fd, only, check, stop=None, patient=False, seconds=None):
        """(report or None, info, names that are needed too)"""
        from reitos.state.objects import service_threads
        slow = self.slow.copy()

        def once(refused):
            self.slow = slow.copy()  # as in encode_within()
            return self.encode_once(names, ambient, fd, only, check, stop, patient, seconds, refused)

        def attempt(refused):
            for _ in range(DISTURBANCES_MAX):
                with contextlib.suppress(service_threads.Disturbed), service_threads.held():
                    return once(refused)
            return once(refused)  # which refuses the threads

        for _ in range(FAILED_READS_MAX):
            with contextlib.suppress(device_memory.ReadFailed):
                return self.watchdog.run(attempt, names)
        return self.watchdog.run(attempt, names)

    def encode_once(self, names, ambient, fd, only, check, stop, patient, seconds, refused):
        from reitos.state.objects import placeholders, service_threads
        info, more, sizes, self.just_lost = {}, set(), {}, {}
        concealer = secret_values.Concealer(self.namespace)
        secret_values.learn_keys(names.values() if only is None else map(names.get, only), self.namespace)

        def go():
            self.watchdog.raise_if_stopped()
            service_threads.require_undisturbed()
            self.note_sizes(info, sizes)
            if only is not None:
                more.update(self.stale(info, only))
            return not more and check(info) and (self.same(info) or True)

        options = {"globals": self.namespace, "ambient": ambient, "buffers": self.buffers, "info": info,
                   "met": more, "only": only, "check": go, "slow": self.slow, "patient": patient,
                   "lost": self.just_lost, "secrets": concealer.option(), "sizes": sizes,
                   "changed": self.changed_buffers, "refused": refused}
        if not findings.are_wanted():  # a savepoint needs every object, and its schedule bounds the cost
            options["slow_limits"] = timers.slow_reducer_s, timers.slow_reducer_max_s
        if self.streaming is not None:
            options["streaming"] = self.streaming
        if self.rewritten is not None:
            options["rewritten"] = self.rewritten
        if stop is not None:
            options["stop"] = stop
        if seconds is not None:
            options["seconds"] = seconds
        costs = options["costs"] = {}
        self.encoding = True
        try:
            with placeholders.collecting() as hidden:
                report = _state.encode(names, fd, options)
            self.costs.record(names, info.keys(), costs)
            if report is not None:
                self.watchdog.note_saved(report)
                concealer.commit(info)
                if hidden:
                    self.note_hidden(hidden, names, info)
            return report, info, more
        finally:
            self.changed_buffers.clear()
            self.encoding = False

    def note_hidden(self, hidden, names, info):
        """Reports the variables that share an unreported placeholder (placeholders.py) and can use it."""
        from reitos.state.objects import placeholders
        sharing, size = {name for _, name, _ in hidden.values()}, 0
        while len(sharing) > size:
            size = len(sharing)
            sharing |= {name for name, found in info.items() if not sharing.isdisjoint(found[2])}
        candidates = {name: names[name] for name in sharing & names.keys()
                      if shown(name) and name not in self.just_lost}
        self.just_lost.update(placeholders.find_hidden(hidden, candidates))

    def has_vital_loss(self, name):
        if name not in self.lost:  # a save asks for each variable, and the import is slow
            return False
        from reitos.state.objects import placeholders
        return any(type(why) is placeholders.Vital for why in self.lost[name].values())

    def unsaved_names(self):
        """Those that a restore would not return, or not completely."""
        return self.missing.keys() | self.lost.keys()

    def note_sizes(self, info, sizes):
        self.sizes = {name: size for name, size in self.sizes.items() if name not in info} | sizes
        if not self.whole:
            self.altered.update(name for name in sizes.keys() & info.keys() if info[name][4]
                                or name not in self.names or self.names[name].digest != info[name][0])

    def encode_within(self, budget, names, ambient, fd, only, check):
        """encode() that raises SaveTooSlow rather than keep a request waiting."""
        if budget is None:
            return self.encode(names, ambient, fd, only, check)
        if self.costs.predict(names, only) >= budget.predicted_seconds:
            raise SaveTooSlow
        slow = self.slow.copy()
        try:
            return self.encode(names, ambient, fd, only, check, budget.stop_fd, seconds=budget.seconds)
        except BlockingIOError:
            self.slow = slow  # or the next attempt would refuse objects that were never saved
            raise SaveTooSlow from None

    def save(self, names, ambient, fd, code=None, max_bytes=None, budget=None):
        """Writes an image of what may have changed since the last one, after a cell ran `code` (None: any
        code). Returns the set of names that were looked at, None if all were. Raises SaveTooLarge if
        `max_bytes` or more of large buffers have changed, or to keep to `budget`, a TimeBudget."""

        def check(info):
            if max_bytes is not None and _state.changed_bytes(self.buffers) >= max_bytes:
                raise SaveTooLarge
            return True

        touched = mentions([code]) if code is not None and not self.whole else None
        on_devices = device_memory.prepare(self.buffers)
        changed, gone = _state.rebound(names, self.identities)
        only = None if touched is None else self.begin(names, touched | on_devices, changed, gone)
        del changed  # the encoder takes an object with further references for a shared one
        is_loading = self.late is not None
        used = self.closed(touched, names) if self.foreign and touched is not None else None
        for left in reversed(range(ROUNDS)):
            names = self.made(names, only)
            report, info, more = self.encode_within(budget, names, ambient, fd, only, check)
            if report is not None:
                break
            only = self.closed(only | more & names.keys(), names) if left > 1 else None
        if is_loading:
            gone = _state.absent_from(names, self.identities)
        self.again = set() if used is None else self.reworded(info) - used
        differing = *self.differing(info), *gone, *self.withdrawn
        self.unchanged = not any(name is not None and shown(name) for name in differing)
        kept = {name for name in self.same(info) if not info[name][4]}  # no buffer of theirs has changed
        self.last_written = (names.keys() if only is None else only) - kept
        self.written(names, report, info, None if only is None else gone)
        return only

    def differing(self, info):
        """Names that were added or changed since the last state, or cannot be compared with it."""
        for name, (digest, _, _, _, buffers, _) in info.items():
            known = self.names.get(name)
            is_opaque = not digest or self.has_vital_loss(name)
            if name not in self.again and (known is None or is_opaque or known.digest != digest or buffers):
                yield name

    def made(self, names, only):
        """`names` with the values of those in `only` (None: all) that were not made yet."""
        if self.late is None:
            return names
        left, waited = self.late.left, set(self.late.left)
        self.late.all(only)
        made, ns = waited - left.keys(), self.namespace
        return {n: ns[n] if n in made else v for n, v in names.items() if n not in made or n in ns}

    def look(self, names, ambient, fd, stop, process=False):
        """Compares all names with what is known of them, whatever a cell mentioned. Returns those that have
        changed: then `fd` has an image. `process`: the ambient state counts, too, as None; cells that are not
        saved change it. BlockingIOError: the descriptor `stop` became readable."""
        changed, reworded = set(self.withdrawn), set()
        device_memory.prepare(self.buffers)

        def check(info):
            reworded.update(self.reworded(info))
            changed.update(self.names.keys() - info.keys())
            restored = self.as_restored()
            for name, (digest, _, imports, _, buffers, _) in info.items():
                known = self.names.get(name)
                if name in restored:
                    known.digest = digest
                elif known is None or known.digest != digest or (
                        name not in self.foreign and (buffers or known.imports != imports)):
                    changed.add(name)
            self.foreign.update(dict.fromkeys(restored, True))
            if not process:
                changed.discard(None)
            return bool(changed)

        report, info, _ = self.encode(names, ambient, fd, None, check, stop, True)
        if report is not None:
            self.again = reworded
            self.written(names, report, info)
        return changed

    def as_restored(self):
        """Names that may be written in other words only because they were restored: what a library leaves out
        of an object, or changes in it, is no doing of the notebook. No code that ran since then could reach
        them, or they would have been written. Those that refer to their inner objects come with them, whose
        numbers may have changed."""
        found = {name for name, compared in self.foreign.items() if not compared}
        todo = list(found)
        while todo:
            name = todo.pop()
            more = {u for u in self.users.get(name, ()) if name in self.names[u].inner} - found
            found |= more
            todo += more
        return found

    def reworded(self, info):
        """Names that are about to be written for the first time since they were restored, and are as they were
        then, if not in the same words."""
        restored = self.as_restored() if self.foreign else ()
        return {n for n in (info.keys() & self.names.keys()) - {None} if (n in self.foreign or n in restored)
                and (self.names[n].digest == info[n][0]) == (n not in restored)}

    def written(self, names, report, info, gone=None):
        """The image is the last state from here on. `gone`: the names to forget; None for all."""
        for name in list(self.identities) if gone is None else gone:
            self.unlink(name)
            self.report.pop(name, None)
        for name, found in info.items():
            self.know(name, names.get(name), found)
            self.foreign.pop(name, None)
        self.report.update(report)
        self.note_lost(info.keys())
        self.note_missing(report)
        self.withdrawn = set()
        self.whole = False

    def note_missing(self, written):
        candidates = set(self.missing).union(written, *self.lost.values())
        found = {name for name in candidates if name in self.report and self.report[name][0] == "missing"}
        order = self.missing if found <= self.missing.keys() else self.report
        self.missing = {name: self.report[name] for name in order if name in found}

    def note_lost(self, written):
        for name in [n for n in self.lost if n in written or n not in self.names]:
            for path in self.lost.pop(name):
                self.report.pop(path, None)
        for name, paths in self.just_lost.items():
            if self.report.get(name, ("missing",))[0] == "exact" and shown(name):
                self.lost[name] = paths
                self.report.update((path, ("missing", why)) for path, why in paths.items())
        self.just_lost = {}

    def know(self, name, value, found):
        """`found`: as enc_info() gives it (enc.h)."""
        digest, root, imports, inner, _, code = found
        self.enter(name, Known(_state.Identity(value), digest, root, imports, inner, code))

    def expect(self, name, placeholder, imports, inner):
        """Of the state that is restored. `inner`: a function that finds out."""
        self.enter(name, Expected(_state.Identity(placeholder), imports, inner))
        self.whole = False

    def enter(self, name, known):
        self.drop_known(name)  # `identities` keeps its order, which makes comparing it faster
        self.names[name] = known
        if name is not None:
            self.identities[name] = known.identity
            if not name.isidentifier():
                self.odd.add(name)
        for other in known.imports:
            self.users.setdefault(other, set()).add(name)

    def restored(self, names, report, info, stay=None):
        """The last state is the one that `names` were made from; what is missing is not among them. `stay`:
        dict of those that were there before and are the same in it."""
        here = {**names, **(stay or {}), None: None}
        info = {n: found for n, found in info.items() if n in here}
        gone = _state.absent_from(here, self.identities) if stay else None
        self.written(here, {n: r for n, r in report.items() if n in names}, info, gone)
        self.foreign.update((n, False) for n, found in info.items() if found[4])

    def came(self, name, value, found):
        """As restored(), of one name that was expected; `found`: None when it is missing."""
        self.unlink(name)
        if found is not None:
            self.know(name, value, found)
            self.foreign.update({name: False} if found[4] else {})

    def unlink(self, name):
        self.drop_known(name)
        self.identities.pop(name, None)
        self.odd.discard(name)

    def drop_known(self, name):
        known = self.names.pop(name, None)
        for other in known.imports if known else ():
            self.users[other].discard(name)
