"""How saved objects are made: the other half of reitos.state.objects.save. Called by the decoder."""

import abc
import ast
import builtins
import contextlib
import contextvars
import functools
import gc
import marshal
import queue
import sys
import threading
import types
import typing
import weakref
from collections import OrderedDict

from reitos.analysis.names import codes
from reitos.state.common import context_variables, generated_code
from reitos.state.common.errors import readable
from reitos.state.common.mark import import_module
from reitos.state.common.reflection import class_name, find, is_a, python_class
from reitos.state.common.stored_names import MOVED, to_current
from reitos.state.objects import generators, outside, parts, pillow_images, round_trip
from reitos.state.objects.code_objects import CODE_TAG
from reitos.state.objects.reducers import set_state
from reitos.state.process import baseline, jax_parts
from reitos.state.pytorch import tensors


class Quiet:
    """First base of a class while it is made, so that no __init_subclass__ of a library runs."""

    __slots__ = ()

    def __init_subclass__(cls, **kwargs):
        pass


T = typing.TypeVar("T")
CASTABLE_FORMATS = set("?bBchHiIlLqQnNfdP")  # by memoryview.cast()


class QuietGeneric(typing.Generic[T]):
    """From Python 3.15, Generic has a layout of its own, so that it cannot take the place of Quiet."""

    __slots__ = ()

    def __init_subclass__(cls, **kwargs):
        pass


def quiet_base(first: type | None) -> type:
    """For a class whose first base is `first`."""
    while first is not None and sys.version_info >= (3, 15):
        if first is typing.Generic:
            return QuietGeneric
        first = first.__base__
    return Quiet


def no_hook(*args, **kwargs):
    """Stands in for a method of the notebook that Python or NumPy would call while an object is made."""


@contextlib.contextmanager
def disabled(classes, name, replacement):
    """Replaces a method in those of the classes that are the notebook's. Yields them."""
    own = {t: vars(t)[name] for t in classes if name in vars(t) and find(*class_name(t)) is not t}
    for t in own:
        type.__setattr__(t, name, replacement)
    try:
        yield own
    finally:
        for t, method in own.items():
            type.__setattr__(t, name, method)


class Context:
    def __init__(self, live):
        self.live = live
        self.matches = {}  # of make_match(): all in one text
        self.late = []     # (function, argument): called when all is whole, and can be hashed

    def find(self, module, name):
        module = MOVED.get((module, name)) or to_current(module)
        if name == "__dict__":
            return self.live if module == "__main__" else vars(import_module(module))
        if module == "numpy.dtype":
            import numpy
            return numpy.dtype(name)
        import_module(module)
        v = find(module, name)
        return baseline.resolve(module, name) if v is None else v  # also attributes that are made on demand

    def module(self, name):
        return sys.modules[name] if name == "__main__" else import_module(name)

    def reason(self, error):
        return readable(f"{type(error).__name__}: {error}")[:500] if str(error) else type(error).__name__

    def make(self, tag, args):
        return getattr(self, "make_" + tag)(*args)

    def fill(self, tag, v, state):
        getattr(self, "fill_" + tag)(v, state)

    set_state = staticmethod(set_state)
    make_id = staticmethod(id)

    # ---- code ----

    def make_code(self, tag, data, text=None, is_from_library=False):
        if tag != CODE_TAG:
            raise ValueError(f"code compiled for {tag} cannot run on {CODE_TAG}")
        code = marshal.loads(data)
        if not isinstance(code, types.CodeType):
            raise ValueError("invalid code object")
        if type(text) is str:
            generated_code.keep(codes(code), text, False, bool(is_from_library))
        return code

    def make_cell(self):
        return types.CellType()

    def fill_cell(self, cell, content):
        if content:
            cell.cell_contents = content[0]

    def make_globals(self):
        return {"__builtins__": builtins}

    def make_function(self, code, name, where, closure):
        g = self.live if where is None else where
        if isinstance(where, str):
            g = vars(import_module(where))
        elif isinstance(where, types.ModuleType):
            g = vars(where)
        return types.FunctionType(code, g, name, None, closure)

    def fill_function(self, f, state):
        (f.__qualname__, f.__module__, f.__doc__, f.__defaults__, f.__kwdefaults__, annotations,
         attributes, contents, content, lazy, parameters) = state
        if annotations is not None:
            f.__annotations__ = annotations
        if lazy is not None:
            f.__annotate__ = lazy
        if parameters:
            f.__type_params__ = parameters
        if attributes:
            vars(f).update(attributes)
        for cell, value in zip(f.__closure__ or (), contents or ()):
            self.fill_cell(cell, value)
        if content is not None:
            f.__globals__.update(content)

    def make_suspended(self, code, where, text, point, *cells):
        cells = dict(cells)
        f = self.make_function(code, None, where, tuple(cells[name] for name in code.co_freevars))
        return generators.create(code, f.__globals__, text, point, cells)

    def fill_suspended(self, g, state):
        variables, stack, point, contents, _ = state  # the function tells which variables its code reads
        for cell, content in contents:
            self.fill_cell(cell, content)
        generators.fill(g, point, variables, stack)

    def make_property(self, *args):
        return property(*args)

    def make_staticmethod(self, f):
        return staticmethod(f)

    def make_classmethod(self, f):
        return classmethod(f)

    def fill_staticmethod(self, v, state):
        vars(v).update(state)

    fill_classmethod = fill_staticmethod

    def make_method(self, function, owner):
        return types.MethodType(function, owner)

    def make_lru_cache(self, f, maxsize, typed):
        if not isinstance(f, types.FunctionType):  # remember() needs one
            return functools.lru_cache(maxsize, typed)(lambda *args, **named: f(*args, **named))
        return functools.lru_cache(maxsize, typed)(f)

    def fill_lru_cache(self, f, state):
        attributes, calls = state if type(state) is tuple else (state, None)
        vars(f).update(attributes)
        if calls is not None:  # empty it may be so far
            self.fill_own_lru_cache(f, calls)

    def make_own_lru_cache(self, module, name):
        return self.find(module, name)

    def fill_own_lru_cache(self, f, calls):
        self.late.append((functools.partial(parts.remember, f), calls))

    def make_super(self, cls, owner):
        return super(cls, owner) if owner is not None else super(cls)

    def make_module(self, name):
        return types.ModuleType(name)

    def fill_module(self, m, state):
        vars(m).update(state)

    # ---- classes ----

    def make_class_dict(self, cls):
        [found] = gc.get_referents(vars(cls))
        return found

    def make_class(self, meta, name, qualname, bases, module, slots, early):
        attributes = {"__qualname__": qualname, "__module__": module, **(early or {})}
        if slots is not None:
            attributes["__slots__"] = slots
        if not issubclass(meta, type):
            raise TypeError("invalid metaclass")
        hooked = {t for b in bases for t in b.__mro__ if t is not object and "__init_subclass__" in vars(t)}
        with disabled(hooked, "__init_subclass__", classmethod(no_hook)) as own:
            cls = self.new_class(meta, name, bases, attributes, len(own) < len(hooked))
        if isinstance(cls, abc.ABCMeta):
            abc._abc_init(cls)
        return cls

    def new_class(self, meta, name, bases, attributes, quiet):
        if quiet:
            try:
                cls = type.__new__(meta, name, (quiet_base(bases[0]), *bases), attributes)
                type.__setattr__(cls, "__bases__", bases)
                return cls
            except TypeError:
                pass  # Python finds that the two layouts differ
        with jax_parts.unknown():
            return type.__new__(meta, name, bases, attributes)

    def fill_class(self, cls, state):
        attributes, registered, *loss = state
        if loss:
            round_trip.note_loss(*loss)
        for name, value in attributes.items():
            type.__setattr__(cls, name, value)
        for name in set(vars(cls)) & {"__hash__", "__firstlineno__", "__static_attributes__"}:
            if name not in attributes:
                type.__delattr__(cls, name)
        for sub in registered or ():
            abc.ABCMeta.register(cls, sub)

    def make_instance(self, cls, v):
        """Made already, from its class or after it."""
        return v

    def make_container(self, cls, base, value):
        return base.__new__(cls) if value is None else base.__new__(cls, value)

    def fill_container(self, v, state):
        items, attributes, slots = state
        if is_a(v, dict):
            dict.update(v, items)
        elif is_a(v, set):
            set.update(v, items)
        elif items is not None:
            type(items).extend(v, items)
        self.fill_derived(v, (attributes, slots))

    def make_derived(self, cls, base, args):
        v = base.__new__(cls, *args)
        if base.__init__ is not object.__init__:
            base.__init__(v, *args)
        return v

    def fill_derived(self, v, state):
        """`state`: attributes, slots, and what else the reducer of a library's class gave."""
        attributes, slots, *inner = state
        if inner:
            fill_inner(v, *inner)
        if attributes:
            fill_dict(v, attributes)
        for name, value in (slots or {}).items():
            for t in type(v).__mro__:
                if is_a(vars(t).get(name), types.MemberDescriptorType):
                    vars(t)[name].__set__(v, value)
                    break

    def make_exception(self, cls, base, args):
        if cls is base and not python_class(cls):
            return cls(*args)
        v = base.__new__(cls, *args)
        BaseException.__init__(v, *args)
        return v

    def fill_exception(self, v, state):
        self.fill_derived(v, state[:2])
        v.__cause__, v.__context__, v.__suppress_context__ = state[2:5]
        if len(state) > 5:
            v.__traceback__ = traceback_of(state[5])

    # ---- other objects ----

    def make_lock(self):
        return threading.Lock()

    def make_recursive_lock(self):
        return threading.RLock()

    def make_simple_queue(self):
        return queue.SimpleQueue()

    def fill_simple_queue(self, q, waiting):
        for x in waiting:
            q.put(x)

    def make_context_variable(self, name, _name_again, *default):
        return contextvars.ContextVar(name, **dict(zip(("default",), default)))

    def fill_context_variable(self, v, value):
        for x in value:
            context_variables.assign(v, x)

    def make_thread_local(self, cls, args, named):
        return threading.local.__new__(cls, *args, **named)

    def fill_thread_local(self, v, attributes):
        threading.local.__getattribute__(v, "__dict__").update(attributes)

    def make_memoryview(self, owner, offset, length, form, shape, readonly):
        v = memoryview(owner)
        if form.lstrip("@") not in CASTABLE_FORMATS:  # so the view was its owner's, or a slice of that
            if shape and v.nbytes:
                first = offset * len(v) // v.nbytes
                v = v[first:first + shape[0]]
            if (v.format.lstrip("<"), v.shape) != (form, shape):
                raise ValueError(f"the owner of a view no longer has the format {form} and its shape")
        elif shape == (0,):  # cast() refuses a shape with a zero
            v = v.cast("B")[:0].cast(form)
        elif length or (v.format, v.shape) != (form, shape):
            v = v.cast("B")[offset:offset + length].cast(form, shape)
        return v.toreadonly() if readonly else v

    def make_weakref(self, *target):
        return weakref.ref(*target) if target else weakref.ref(set())

    def make_weak_container(self, cls):
        return cls()

    def fill_weak_container(self, v, items):
        v.update(items)

    def make_type_variable(self, name, constraints, bound, covariant, contravariant):
        import typing
        return typing.TypeVar(name, *constraints, bound=bound, covariant=covariant,
                              contravariant=contravariant)

    def make_type_parameter(self, kind, args, options):
        import typing
        return getattr(typing, kind)(*args, **options)

    def fill_type_parameter(self, v, module):
        with contextlib.suppress(AttributeError):  # it is where typing found its caller
            v.__module__ = module

    def make_match(self, pattern, text, pos, endpos, how, number):
        if how != "finditer":
            return getattr(pattern, how)(text, pos, endpos)
        key = id(pattern), id(text), pos, endpos
        if key not in self.matches:
            self.matches[key] = pattern, text, [*pattern.finditer(text, pos, endpos)]
        return self.matches[key][2][number]

    def make_vectorized(self, f, nin, nout, identity):
        import numpy
        return numpy.frompyfunc(f, nin, nout, identity=identity)

    def make_finalizer(self):
        return weakref.finalize.__new__(weakref.finalize)

    def fill_finalizer(self, v, state):
        (of, f, args, options), atexit = state
        v.__init__(of, f, *args, **options)
        v.atexit = atexit

    make_image = staticmethod(pillow_images.make_image)

    def make_weak_proxy(self, *target):
        return weakref.proxy(*target) if target else weakref.proxy(set())

    def make_array_subclass(self, cls, array):
        import numpy
        with disabled(cls.__mro__, "__array_finalize__", no_hook):  # what it had set is in the state
            return numpy.ndarray.view(array, cls)

    make_array_with_slots, fill_array_with_slots = make_array_subclass, fill_derived

    def fill_array_subclass(self, v, state):
        vars(v).update(state)

    def make_dict_view(self, owner, name):
        if not is_a(owner, dict):
            return getattr(vars(builtins)["frozendict"], name)(owner)
        return getattr(OrderedDict if isinstance(owner, OrderedDict) else dict, name)(owner)

    make_memory_map = staticmethod(outside.make_map)

    def make_file(self, *parts):
        return outside.make_file(*parts)

    def make_database(self, *parts):
        return outside.make_database(*parts)

    def fill_database(self, v, state):
        outside.fill_database(v, state)

    # ---- pandas ----

    def make_pandas_refs(self):
        from pandas._libs.internals import BlockValuesRefs
        return BlockValuesRefs()

    def make_pandas_block(self, values, places, ndim, refs):
        from pandas._libs.internals import BlockPlacement
        from pandas.core.internals.blocks import new_block
        return new_block(values, BlockPlacement(places), ndim=ndim, refs=refs)

    def make_pandas_index(self, function, args, refs):
        index = function(*args)
        index._references = refs
        refs.add_index_reference(index)
        return index

    def fill_pandas_index(self, v, attributes):
        fill_dict(v, attributes)

    fill_image = fill_pandas_index

    # ---- PyTorch ----

    make_tensor, fill_tensor = staticmethod(tensors.make_tensor), staticmethod(tensors.fill_tensor)
    make_storage = staticmethod(tensors.make_storage)
    make_generator = staticmethod(tensors.make_generator)
    make_optimizer, fill_optimizer = staticmethod(tensors.make_optimizer), staticmethod(tensors.fill_optimizer)


def fill_inner(v, state, items, pairs):
    """As set_state(), by methods of the library's class and not by those of the notebook's."""
    base = next(t for t in type(v).__mro__ if find(*class_name(t)) is t)
    if state is not None and hasattr(base, "__setstate__"):
        base.__setstate__(v, state)
    for item in items:
        base.append(v, item)
    for key, value in pairs:
        base.__setitem__(v, key, value)


def fill_dict(v, attributes):
    object.__getattribute__(v, "__dict__").update(attributes)


def traceback_of(frames):
    """A traceback that prints as the saved one did. The frames' variables are not kept."""
    t = None
    for filename, name, line, *place in reversed(frames):
        tree = ast.parse("raise error")
        for node in ast.walk(tree):
            if hasattr(node, "lineno"):
                node.lineno, node.end_lineno = line, line
                if place:
                    node.end_lineno, node.col_offset, node.end_col_offset = place
        code = compile(tree, filename, "exec").replace(co_name=name)
        try:
            exec(code, {"error": ZeroDivisionError()})
        except ZeroDivisionError as e:
            made = e.__traceback__.tb_next
            t = types.TracebackType(t, made.tb_frame, made.tb_lasti, line)
    return t
