/* The extension module `_tracer`, which reports Python function calls to libreitos-trace.so.
 *
 * One binary serves Python 3.10 to 3.15: it uses the stable ABI, and looks up the few other
 * functions at run time. From 3.12 on, sys.monitoring calls it for user code only. Earlier versions
 * use a frame evaluation function (PEP 523), because a profile function would slow down every
 * instruction. The GIL protects all state.
 *
 * Digests of arguments and results cost far more than a call, so only some calls are sampled: the
 * first ones of each function, the first one after a transfer, and those that follow the first
 * entry of any function, which is where a change to that function would first show. */
#include "impact/tracer/digests.h"
/* It includes Python.h, which must precede the system's headers. */
#include <dlfcn.h>

#include "impact/trace/api.h"

#define NOT_RECORDED ((void *)1)
#define FRAME_CODE_INDEX 4   /* of f_code among the pointers of Python 3.11's interpreter frame */
#define FRAME_LOCALS_INDEX 9 /* likewise, of localsplus */
#define FRAME_OBJECT_LOCALS_INDEX 44 /* of f_localsplus in Python 3.10's frame object */

#define FIRST_SAMPLES 256    /* of a function */
#define SAMPLES_MAX 1024     /* of a function, including those after a transfer */
#define FOLLOWING_SAMPLES 64 /* of all functions, after a first entry */

/* Never freed. Code objects with the same name and location share one, because unpickling creates
 * a new code object for every task. */
struct function {
    struct trace_function *record;
    uint64_t generation;
    const char *name, *file; /* borrowed from a key of `functions` */
    unsigned line;
    PyObject *parameters; /* likewise; see configure() in `methods` */
    unsigned samples;
    uint64_t sampled_tick;
};

typedef PyObject *(*evaluate_fn)(PyThreadState *thread, void *frame, int throwing);

static struct {
    Py_ssize_t (*request_index)(void (*release)(void *));
    int (*get_extra)(PyObject *code, Py_ssize_t index, void **ret);
    int (*set_extra)(PyObject *code, Py_ssize_t index, void *value);
    evaluate_fn (*get_evaluator)(PyInterpreterState *interpreter);
    void (*set_evaluator)(PyInterpreterState *interpreter, evaluate_fn evaluate);
    evaluate_fn default_evaluator;
    PyObject *(*get_variable)(PyFrameObject *frame, PyObject *name); /* from Python 3.12 */
} unstable;

static const struct trace_api *api;
static PyObject *describe, *functions, *disable;
static Py_ssize_t extra_index = -1;
static evaluate_fn next_evaluator;
static bool frames_are_objects; /* Python 3.10 */
static unsigned following_samples;
static __thread bool describing;

/* Returns NULL with an exception set on failure. */
static struct function *intern_function(PyObject *description)
{
    struct function parsed = {0};
    PyObject *address = PyDict_GetItemWithError(functions, description);
    if (address)
        return PyLong_AsVoidPtr(address);
    if (PyErr_Occurred() || !PyArg_ParseTuple(description, "yyIO!", &parsed.name, &parsed.file,
                                              &parsed.line, &PyTuple_Type, &parsed.parameters))
        return NULL;
    struct function *f = PyMem_Malloc(sizeof *f);
    address = f ? PyLong_FromVoidPtr(f) : PyErr_NoMemory();
    int rc = address ? PyDict_SetItem(functions, description, address) : -1;
    Py_XDECREF(address);
    if (!f || rc < 0) {
        PyMem_Free(f);
        return NULL;
    }
    *f = parsed;
    return f;
}

/* Returns NULL if the question must be asked again at the next event. */
__attribute__((noinline)) static void *classify_code(PyObject *code)
{
    PyObject *type, *value, *traceback;
    if (describing)
        return NULL;
    describing = true;
    PyErr_Fetch(&type, &value, &traceback); /* a generator may be resumed with an exception */
    PyObject *description = PyObject_CallFunctionObjArgs(describe, code, NULL);
    void *f = description == Py_None ? NOT_RECORDED : NULL;
    if (description && !f)
        f = intern_function(description);
    Py_XDECREF(description);
    if (!f || unstable.set_extra(code, extra_index, f) < 0) {
        if (PyErr_ExceptionMatches(PyExc_KeyboardInterrupt))
            PyErr_SetInterrupt(); /* it was meant for the traced program */
        else if (!PyErr_ExceptionMatches(PyExc_RecursionError))
            PyErr_WriteUnraisable(describe);
    }
    PyErr_Restore(type, value, traceback);
    describing = false;
    return f;
}

static inline void *find_function(PyObject *code)
{
    void *f = NULL;
    unstable.get_extra(code, extra_index, &f); /* fails only for other types */
    return f ? f : classify_code(code);
}

/* ---- Samples ---- */

/* Returns a borrowed reference, or NULL if the variable has been deleted. `variables` are those of
 * the frame before Python 3.12, and NULL in a callback of sys.monitoring. */
static PyObject *read_argument(PyObject *parameter, PyObject *const *variables)
{
    if (variables)
        return variables[PyLong_AsSsize_t(parameter)];
    PyFrameObject *frame = unstable.get_variable ? PyEval_GetFrame() : NULL;
    PyObject *value = frame ? unstable.get_variable(frame, parameter) : NULL;
    if (!value)
        PyErr_Clear();
    Py_XDECREF(value); /* the frame keeps it alive */
    return value;
}

/* Not inlined, because evaluate_frame() is on the C stack once for each Python call. */
__attribute__((noinline)) static void add_sample(const struct function *f,
                                                 enum trace_sample_kind kind,
                                                 PyObject *const *values, size_t count)
{
    uint32_t digests[TRACE_DIGESTS_MAX];
    api->add_sample(f->record, kind, digests, digests_compute(values, count, digests));
}

__attribute__((noinline)) static void
sample_arguments(const struct function *f, enum trace_sample_kind kind, PyObject *const *variables)
{
    PyObject *values[DIGESTS_VALUES_MAX];
    Py_ssize_t count = 0;
    for (; count < PyTuple_Size(f->parameters) && count < DIGESTS_VALUES_MAX; count++)
        values[count] = read_argument(PyTuple_GetItem(f->parameters, count), variables);
    add_sample(f, kind, values, (size_t)count);
}

static inline bool take_sample(struct function *f)
{
    uint64_t tick = atomic_load_explicit(&api->clock->tick, memory_order_relaxed);
    if (f->samples < FIRST_SAMPLES || (f->samples < SAMPLES_MAX && f->sampled_tick != tick)) {
        f->samples++;
        f->sampled_tick = tick;
        return true;
    }
    if (!following_samples)
        return false;
    following_samples--;
    return true;
}

/* ---- Events ---- */

/* Returns false if the function has no record. */
static inline bool prepare_record(struct function *f)
{
    uint64_t generation = atomic_load_explicit(&api->clock->generation, memory_order_relaxed);
    if (f->generation != generation) {
        f->record = api->add_function(f->name, f->file, f->line);
        f->generation = generation;
        f->samples = 0;
        following_samples = FOLLOWING_SAMPLES;
    }
    return f->record != NULL;
}

/* Without `can_read`, the frame is not examined. */
static inline void record_entry(struct function *f, bool can_read, PyObject *const *variables)
{
    if (!prepare_record(f))
        return;
    api->enter(f->record);
    if (can_read && take_sample(f))
        sample_arguments(f, TRACE_SAMPLE_ARGUMENTS, variables);
}

/* `result` is NULL after an exception. */
static inline void record_return(struct function *f, PyObject *result, bool can_read,
                                 PyObject *const *variables)
{
    if (!prepare_record(f))
        return;
    if (result && api->is_sampled(f->record)) {
        if (result == Py_None && can_read)
            sample_arguments(f, TRACE_SAMPLE_EFFECTS, variables);
        else
            add_sample(f, TRACE_SAMPLE_RESULT, &result, 1);
    }
    api->leave(f->record);
}

static PyObject *evaluate_frame(PyThreadState *thread, void *frame, int throwing)
{
    PyObject *code;
    if (frames_are_objects) {
        code = (PyObject *)PyFrame_GetCode(frame);
        Py_DECREF(code); /* the frame keeps it alive */
    } else {
        code = ((PyObject **)frame)[FRAME_CODE_INDEX];
    }
    void *f = find_function(code);
    if (!f || f == NOT_RECORDED)
        return next_evaluator(thread, frame, throwing);
    PyObject *const *variables =
        (PyObject **)frame + (frames_are_objects ? FRAME_OBJECT_LOCALS_INDEX : FRAME_LOCALS_INDEX);
    /* Another tool's evaluator may release the variables before it returns. */
    bool keeps_variables = next_evaluator == unstable.default_evaluator;
    record_entry(f, !throwing, variables);
    PyObject *result = next_evaluator(thread, frame, throwing);
    record_return(f, result, keeps_variables, variables);
    return result;
}

/* sys.monitoring passes the code, an offset and, except at an entry, the result or exception. With
 * the code alone, the current frame is not that of the function. */
static inline PyObject *handle_event(PyObject *const *args, Py_ssize_t count, bool entering,
                                     bool has_exception)
{
    if (count < 1) {
        PyErr_SetString(PyExc_TypeError, "expected a code object");
        return NULL;
    }
    void *f = find_function(args[0]);
    if (!f || f == NOT_RECORDED) /* the events of exceptions cannot be disabled */
        return Py_NewRef(f && !has_exception ? disable : Py_None);
    if (entering)
        record_entry(f, count == 2, NULL);
    else
        record_return(f, count == 3 && !has_exception ? args[2] : NULL, true, NULL);
    Py_RETURN_NONE;
}

#define DEFINE_CALLBACK(name, entering, has_exception)                               \
    static PyObject *name(PyObject *module, PyObject *const *args, Py_ssize_t count) \
    {                                                                                \
        (void)module;                                                                \
        return handle_event(args, count, entering, has_exception);                   \
    }

DEFINE_CALLBACK(on_enter, true, false)
DEFINE_CALLBACK(on_return, false, false)
DEFINE_CALLBACK(on_throw, true, true)
DEFINE_CALLBACK(on_unwind, false, true)

static void *find_symbol(const char *name, const char *old_name)
{
    void *symbol = dlsym(RTLD_DEFAULT, name);
    return symbol ? symbol : dlsym(RTLD_DEFAULT, old_name);
}

static bool find_unstable_api(void)
{
    unstable.request_index =
        find_symbol("PyUnstable_Eval_RequestCodeExtraIndex", "_PyEval_RequestCodeExtraIndex");
    unstable.get_extra = find_symbol("PyUnstable_Code_GetExtra", "_PyCode_GetExtra");
    unstable.set_extra = find_symbol("PyUnstable_Code_SetExtra", "_PyCode_SetExtra");
    unstable.get_evaluator = dlsym(RTLD_DEFAULT, "_PyInterpreterState_GetEvalFrameFunc");
    unstable.set_evaluator = dlsym(RTLD_DEFAULT, "_PyInterpreterState_SetEvalFrameFunc");
    unstable.default_evaluator = dlsym(RTLD_DEFAULT, "_PyEval_EvalFrameDefault");
    unstable.get_variable = dlsym(RTLD_DEFAULT, "PyFrame_GetVar");
    return unstable.request_index && unstable.get_extra && unstable.set_extra;
}

static PyObject *configure(PyObject *module, PyObject *args)
{
    (void)module;
    const char *path;
    PyObject *describer, *sentinel;
    if (!PyArg_ParseTuple(args, "yOO", &path, &describer, &sentinel))
        return NULL;
    void *library = dlopen(path, RTLD_NOW | RTLD_LOCAL);
    if (!library || !(api = dlsym(library, "reitos_trace_api")))
        return PyErr_Format(PyExc_OSError, "%s", dlerror());
    /* A new index discards the answers of the previous describer. */
    Py_ssize_t index = find_unstable_api() ? unstable.request_index(NULL) : -1;
    if (index < 0)
        return PyErr_Format(PyExc_OSError, "this interpreter cannot annotate code objects");
    if (!functions && !(functions = PyDict_New()))
        return NULL;
    extra_index = index;
    describe = Py_NewRef(describer); /* the previous one may be running in another thread */
    disable = Py_NewRef(sentinel);
    Py_RETURN_NONE;
}

static PyObject *hook_frames(PyObject *module, PyObject *enable)
{
    (void)module;
    PyInterpreterState *interpreter = PyInterpreterState_Get();
    if (!unstable.get_evaluator || !unstable.set_evaluator)
        return PyErr_Format(PyExc_OSError, "this interpreter has no frame evaluation hook");
    frames_are_objects = !strncmp(Py_GetVersion(), "3.10.", 5);
    bool hooked = unstable.get_evaluator(interpreter) == evaluate_frame;
    if (enable == Py_True && !hooked) {
        next_evaluator = unstable.get_evaluator(interpreter);
        unstable.set_evaluator(interpreter, evaluate_frame);
    } else if (enable != Py_True && hooked) {
        unstable.set_evaluator(interpreter, next_evaluator);
    }
    Py_RETURN_NONE;
}

static PyObject *raise_if_error(int error)
{
    errno = error;
    return error ? PyErr_SetFromErrno(PyExc_OSError) : Py_NewRef(Py_None);
}

static PyObject *start_recording(PyObject *module, PyObject *args)
{
    (void)module;
    const char *folder, *console;
    if (!PyArg_ParseTuple(args, "yy", &folder, &console))
        return NULL;
    return raise_if_error(api->start(folder, console));
}

static PyObject *stop_recording(PyObject *module, PyObject *unused)
{
    (void)module, (void)unused;
    api->stop();
    Py_RETURN_NONE;
}

static PyObject *attach_libraries(PyObject *module, PyObject *unused)
{
    (void)module, (void)unused;
    return raise_if_error(api->attach());
}

#define FAST(function) (PyCFunction)(void (*)(void))(function), METH_FASTCALL

static PyMethodDef methods[] = {
    {"configure", configure, METH_VARARGS,
     "configure(library, describe, disable): must be called first. describe(code) returns\n"
     "(name, file, line, parameters), or None for code that is not recorded. The parameters are a\n"
     "tuple of names from Python 3.12 on, and of indexes among the frame's variables before."},
    {"hook_frames", hook_frames, METH_O, "Enables or disables the hook of Python 3.10 and 3.11."},
    {"start", start_recording, METH_VARARGS, "start(folder, console): see impact/trace/api.h."},
    {"stop", stop_recording, METH_NOARGS, "Completes this process's trace file."},
    {"attach", attach_libraries, METH_NOARGS, "Intercepts the calls of newly loaded libraries."},
    {"on_enter", FAST(on_enter), "Callback for PY_START and PY_RESUME."},
    {"on_return", FAST(on_return), "Callback for PY_RETURN and PY_YIELD."},
    {"on_throw", FAST(on_throw), "Callback for PY_THROW."},
    {"on_unwind", FAST(on_unwind), "Callback for PY_UNWIND."},
    {0},
};

static struct PyModuleDef definition = {PyModuleDef_HEAD_INIT, .m_name = "_tracer", .m_size = -1,
                                        .m_methods = methods};

PyMODINIT_FUNC PyInit__tracer(void);
PyMODINIT_FUNC PyInit__tracer(void)
{
    return PyModule_Create(&definition);
}
