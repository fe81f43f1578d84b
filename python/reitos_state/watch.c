#include "watch.h"

#include <assert.h>
#include <structmember.h>

#include "memo.h"

#define DEPTH_MAX 6      /* steps from a module */
#define ITEMS_MAX 20000  /* a larger container is data, and is not watched */
#define ENTERED_MAX 2000 /* values of a dict that are watched themselves */
#define LISTED_MAX 64    /* likewise, of a list */
#define PREFETCH 16      /* nodes ahead */
#define NO_PARENT UINT32_MAX

/* Before 3.12, every change to a dict gives it a new version. */
#define HAS_DICT_VERSION (PY_VERSION_HEX < 0x030C0000)

/* As in reitos.state.process.baseline. */
enum kind { OPAQUE, DICT, LIST, SET, DEQUE, SLOTS, CLASS, SPECIAL, ATTRIBUTES };

/* IMPORTED: it existed when its module had been imported. ADDED: a later import put it there.
 * IGNORED: it belongs to a module that is not watched, whichever other modules refer to it. */
enum origin { IMPORTED, ADDED, IGNORED };

struct node {
    PyObject *obj, *key; /* key: None for the attributes of the parent */
    PyObject *slots;     /* borrowed from `layouts`: ((name, descriptor), ...) */
    PyObject **items;    /* the snapshot; keys and values alternate in a mapping */
    uint64_t version;
    uint32_t n, parent;
    uint8_t kind, origin, depth;
    bool polled;
};

struct walk {
    PyObject *layout_of, *module, *special; /* borrowed */
    enum origin origin;
};

static struct {
    struct node *nodes;
    uint32_t n, cap;
    struct memo index;
    PyObject *layouts; /* {address of a type: (type, layout)} */
} table;

static _Thread_local unsigned imports; /* under way */

static struct node *find_node(PyObject *v)
{
    const struct memo_entry *m = table.nodes ? memo_find(&table.index, v) : NULL;
    return m ? &table.nodes[m->index] : NULL;
}

bool watch_is_importable(PyObject *v)
{
    const struct node *node = find_node(v);
    return node && node->origin == IMPORTED && node->kind != CLASS && node->parent != NO_PARENT;
}

/* ---- snapshots ---- */

static PyObject *slot_value(const struct node *node, Py_ssize_t i)
{
    PyObject *descriptor = PyTuple_GET_ITEM(PyTuple_GET_ITEM(node->slots, i), 1);
    const PyMemberDef *member = ((PyMemberDescrObject *)descriptor)->d_member;
    return *(PyObject **)(void *)((char *)node->obj + member->offset);
}

typedef bool visitor(PyObject *item, void *arg);

static bool visit_set(const PySetObject *set, visitor *visit, void *arg)
{
    for (Py_ssize_t i = 0; i <= set->mask; i++) {
        const setentry *entry = &set->table[i];
        if (entry->key && entry->hash != -1 && !visit(entry->key, arg))
            return false;
    }
    return true;
}

static bool visit_slots(const struct node *node, visitor *visit, void *arg)
{
    for (Py_ssize_t i = 0; i < PyTuple_GET_SIZE(node->slots); i++) {
        PyObject *name = PyTuple_GET_ITEM(PyTuple_GET_ITEM(node->slots, i), 0);
        PyObject *value = slot_value(node, i);
        if (value && !(visit(name, arg) && visit(value, arg)))
            return false;
    }
    return true;
}

struct traversal {
    visitor *visit;
    void *arg;
    PyObject *type;
};

static int visit_referent(PyObject *item, void *arg)
{
    const struct traversal *t = arg;
    return item != t->type && !t->visit(item, t->arg);
}

/* Calls `visit` with borrowed items until it returns false. Returns whether it never did. */
static bool visit_items(const struct node *node, visitor *visit, void *arg)
{
    PyObject *v = node->obj, *key, *value;
    switch (node->kind) {
    case DICT:
    case ATTRIBUTES:
        for (Py_ssize_t pos = 0; PyDict_Next(v, &pos, &key, &value);)
            if (!visit(key, arg) || !visit(value, arg))
                return false;
        return true;
    case LIST:
        for (Py_ssize_t i = 0; i < PyList_GET_SIZE(v); i++)
            if (!visit(PyList_GET_ITEM(v, i), arg))
                return false;
        return true;
    case SET:
        return visit_set((PySetObject *)v, visit, arg);
    case DEQUE: /* it has no C API, but reports its items to the collector in order */
        return !Py_TYPE(v)->tp_traverse(v, visit_referent,
                                        &(struct traversal){visit, arg, (PyObject *)Py_TYPE(v)});
    case SLOTS:
        return visit_slots(node, visit, arg);
    default:
        return true;
    }
}

struct cursor {
    PyObject **items;
    uint32_t i, n;
};

static bool count_item(PyObject *item, void *arg)
{
    (void)item;
    struct cursor *c = arg;
    return ++c->n < UINT32_MAX;
}

static bool copy_item(PyObject *item, void *arg)
{
    struct cursor *c = arg;
    assert(c->i < c->n);
    c->items[c->i++] = Py_NewRef(item);
    return true;
}

static bool match_item(PyObject *item, void *arg)
{
    struct cursor *c = arg;
    return c->i < c->n && c->items[c->i++] == item;
}

static bool is_mapping(const struct node *node)
{
    return node->kind == DICT || node->kind == ATTRIBUTES;
}

static uint64_t dict_version(const struct node *node)
{
#if HAS_DICT_VERSION
    return is_mapping(node) ? ((PyDictObject *)node->obj)->ma_version_tag : 0;
#else
    (void)node;
    return 0;
#endif
}

/* The caller has taken over the previous snapshot. */
static int take_snapshot(struct node *node)
{
    struct cursor c = {0};
    visit_items(node, count_item, &c);
    if (c.n > 0 && !(c.items = PyMem_RawMalloc(c.n * sizeof(PyObject *)))) {
        PyErr_NoMemory();
        return -1;
    }
    if (c.n > 0)
        visit_items(node, copy_item, &c);
    node->items = c.items;
    node->n = c.n;
    node->version = dict_version(node);
    return 0;
}

static bool is_unchanged(struct node *node)
{
    uint64_t version = dict_version(node);
    if (version && version == node->version)
        return true;
    struct cursor c = {node->items, 0, node->n};
    if (!visit_items(node, match_item, &c) || c.i != c.n)
        return false;
    if (version)
        node->version = version;
    return true;
}

/* Moves the snapshot into a new tuple. */
static PyObject *release_snapshot(struct node *node)
{
    PyObject *old = PyTuple_New(node->n);
    if (!old)
        return NULL;
    for (uint32_t i = 0; i < node->n; i++)
        PyTuple_SET_ITEM(old, i, node->items[i]);
    PyMem_RawFree((void *)node->items);
    node->items = NULL;
    node->n = 0;
    return old;
}

/* ---- walking a module ---- */

static int add_node(struct node node, uint32_t *ret)
{
    if (table.n == table.cap) {
        uint32_t cap = table.cap ? table.cap * 2 : 1024;
        struct node *nodes = PyMem_RawRealloc(table.nodes, cap * sizeof *nodes);
        if (!nodes) {
            PyErr_NoMemory();
            return -1;
        }
        table.nodes = nodes;
        table.cap = cap;
    }
    bool has_items = node.kind != OPAQUE && node.kind != CLASS && node.kind != SPECIAL;
    node.polled = has_items && node.origin != IGNORED;
    struct memo_entry *m = memo_add(&table.index, node.obj);
    if (!m) {
        PyErr_NoMemory();
        return -1;
    }
    Py_INCREF(node.obj);
    Py_INCREF(node.key);
    m->index = *ret = table.n;
    table.nodes[table.n++] = node;
    return node.polled ? take_snapshot(&table.nodes[*ret]) : 0;
}

/* Borrowed: None, or (kind, how to get the attributes, slots). */
static PyObject *layout_of(const struct walk *w, PyTypeObject *type)
{
    PyObject *address = PyLong_FromVoidPtr(type);
    PyObject *known = address ? PyDict_GetItemWithError(table.layouts, address) : NULL;
    if (!known && !PyErr_Occurred()) {
        known = Py_BuildValue("(ON)", type, PyObject_CallOneArg(w->layout_of, (PyObject *)type));
        PyObject *stored = known ? PyDict_SetDefault(table.layouts, address, known) : NULL;
        Py_XDECREF(known);
        known = stored;
    }
    Py_XDECREF(address);
    return known ? PyTuple_GET_ITEM(known, 1) : NULL;
}

static bool is_defined_in(PyObject *cls, PyObject *module)
{
    if (!PyType_HasFeature((PyTypeObject *)cls, Py_TPFLAGS_HEAPTYPE))
        return false;
    PyObject *name = PyDict_GetItemString(((PyTypeObject *)cls)->tp_dict, "__module__");
    return name && PyUnicode_Check(name) && PyUnicode_Compare(name, module) == 0;
}

static bool is_too_large(PyObject *v)
{
    return (PyDict_Check(v) && PyDict_GET_SIZE(v) > ITEMS_MAX) ||
           (PyList_Check(v) && PyList_GET_SIZE(v) > ITEMS_MAX) ||
           (PySet_Check(v) && PySet_GET_SIZE(v) > ITEMS_MAX);
}

static bool is_dunder(PyObject *name)
{
    Py_ssize_t n = PyUnicode_GET_LENGTH(name);
    return n > 4 && PyUnicode_READ_CHAR(name, 0) == '_' && PyUnicode_READ_CHAR(name, 1) == '_' &&
           PyUnicode_READ_CHAR(name, n - 1) == '_';
}

static int add_value(const struct walk *w, PyObject *v, uint32_t parent, PyObject *key);

/* Layouts are decided by Python code, which may run anything: this walks a copy. */
static int add_items(const struct walk *w, uint32_t i) // NOLINT(misc-no-recursion): DEPTH_MAX
{
    struct node copy = table.nodes[i];
    bool keyed = is_mapping(&copy) || copy.kind == SLOTS;
    bool entered = copy.kind == ATTRIBUTES || (keyed && copy.n <= 2 * ENTERED_MAX) ||
                   (copy.kind == LIST && copy.n <= LISTED_MAX);
    if (!entered || copy.depth >= DEPTH_MAX)
        return 0;
    /* Such names are Python's own only in a module or class. yacs has its own in each instance. */
    bool skips_dunders =
        copy.kind == ATTRIBUTES && (copy.depth == 0 || table.nodes[copy.parent].kind == CLASS);
    PyObject *items = take_snapshot(&copy) < 0 ? NULL : release_snapshot(&copy);
    int rc = items ? 0 : -1;
    for (Py_ssize_t k = 0; rc == 0 && k < PyTuple_GET_SIZE(items); k++) {
        PyObject *key = keyed ? Py_NewRef(PyTuple_GET_ITEM(items, k++)) : PyLong_FromSsize_t(k);
        if (!key)
            rc = -1;
        else if (!keyed || (PyUnicode_CheckExact(key) && !(skips_dunders && is_dunder(key))))
            rc = add_value(w, PyTuple_GET_ITEM(items, k), i, key);
        Py_XDECREF(key);
    }
    Py_XDECREF(items);
    return rc;
}

/* `get_dict`: True for the instance's dict, or a function of the owner. */
// NOLINTNEXTLINE(misc-no-recursion): bounded by DEPTH_MAX
static int add_attributes(const struct walk *w, uint32_t owner, PyObject *get_dict)
{
    const struct node of = table.nodes[owner];
    PyObject *dict;
    if (of.kind == CLASS)
        dict = Py_NewRef(((PyTypeObject *)of.obj)->tp_dict);
    else if (get_dict == Py_True)
        dict = PyObject_GenericGetDict(of.obj, NULL);
    else
        dict = PyObject_CallOneArg(get_dict, of.obj);
    if (!dict)
        return -1;
    struct node node = {.obj = dict,
                        .key = Py_None,
                        .parent = owner,
                        .kind = ATTRIBUTES,
                        .origin = (uint8_t)w->origin,
                        .depth = of.depth};
    uint32_t i;
    int rc = 0;
    if (PyDict_Check(dict) && !find_node(dict))
        rc = add_node(node, &i) < 0 ? -1 : add_items(w, i);
    Py_DECREF(dict);
    return rc;
}

// NOLINTNEXTLINE(misc-no-recursion): bounded by DEPTH_MAX
static int add_value(const struct walk *w, PyObject *v, uint32_t parent, PyObject *key)
{
    if (PyFunction_Check(v) || PyUnicode_CheckExact(v) || v == Py_None || is_too_large(v))
        return 0;
    if (PyType_Check(v) && (w->origin == IGNORED || !is_defined_in(v, w->module)))
        return 0;
    PyObject *layout = layout_of(w, Py_TYPE(v)), *get_dict;
    if (!layout || layout == Py_None || find_node(v))
        return layout ? 0 : -1;
    assert(table.nodes && parent < table.n);
    struct node node = {.obj = v,
                        .key = key,
                        .parent = parent,
                        .origin = (uint8_t)w->origin,
                        .depth = (uint8_t)(table.nodes[parent].depth + 1)};
    uint32_t i;
    if (!PyArg_ParseTuple(layout, "bOO!", &node.kind, &get_dict, &PyTuple_Type, &node.slots) ||
        add_node(node, &i) < 0)
        return -1;
    if (w->origin == IGNORED)
        return 0;
    if (node.kind == SPECIAL && PyList_Append(w->special, v) < 0)
        return -1;
    if (get_dict != Py_False && add_attributes(w, i, get_dict) < 0)
        return -1;
    return add_items(w, i);
}

/* ---- functions of reitos._state ---- */

static PyObject *watch_module(PyObject *self, PyObject *args)
{
    (void)self;
    PyObject *module;
    int ignored;
    struct walk w = {0};
    if (!PyArg_ParseTuple(args, "O!UpO:watch_module", &PyModule_Type, &module, &w.module, &ignored,
                          &w.layout_of) ||
        !(w.special = PyList_New(0)))
        return NULL;
    w.origin = ignored ? IGNORED : IMPORTED;
    struct node root = {
        .obj = module, .key = w.module, .parent = NO_PARENT, .origin = (uint8_t)w.origin};
    uint32_t i;
    if (!find_node(module) && (add_node(root, &i) < 0 || add_attributes(&w, i, Py_True) < 0))
        Py_CLEAR(w.special);
    return w.special;
}

static PyObject *watch_additions(PyObject *self, PyObject *args)
{
    (void)self;
    PyObject *v;
    struct walk w = {.origin = ADDED};
    if (!PyArg_ParseTuple(args, "OO:watch_additions", &v, &w.layout_of) ||
        !(w.special = PyList_New(0)))
        return NULL;
    const struct node *node = find_node(v), *root = node;
    while (root && root->parent != NO_PARENT)
        root = &table.nodes[root->parent];
    w.module = root ? root->key : NULL;
    if (node && add_items(&w, (uint32_t)(node - table.nodes)) < 0)
        Py_CLEAR(w.special);
    return w.special;
}

static int report_change(struct node *node, PyObject *changed)
{
    PyObject *entry = Py_BuildValue("(ON)", node->obj, release_snapshot(node));
    int rc = entry ? PyList_Append(changed, entry) : -1;
    Py_XDECREF(entry);
    return rc < 0 ? -1 : take_snapshot(node);
}

static PyObject *watch_poll(PyObject *self, PyObject *unused)
{
    (void)self;
    (void)unused;
    int collecting = PyGC_Disable(); /* a finalizer could import, which moves the nodes */
    PyObject *changed = PyList_New(0);
    for (uint32_t i = 0; changed && i < table.n; i++) {
        struct node *node = &table.nodes[i];
        if (i + PREFETCH < table.n && node[PREFETCH].polled) /* a poll is bound by cache misses */
            __builtin_prefetch((const char *)node[PREFETCH].obj + sizeof(PyVarObject));
        if (node->polled && !is_unchanged(node) && report_change(node, changed) < 0)
            Py_CLEAR(changed);
    }
    if (collecting)
        PyGC_Enable();
    return changed;
}

static PyObject *watch_items(PyObject *self, PyObject *v)
{
    (void)self;
    const struct node *node = find_node(v);
    if (!node)
        Py_RETURN_NONE;
    struct node copy = *node;
    return take_snapshot(&copy) < 0 ? NULL : release_snapshot(&copy);
}

static PyObject *watch_mute(PyObject *self, PyObject *v)
{
    (void)self;
    struct node *node = find_node(v);
    if (!node)
        Py_RETURN_NONE;
    struct node copy = *node;
    node->polled = false;
    node->items = NULL;
    node->n = 0;
    return release_snapshot(&copy);
}

static PyObject *watch_node(PyObject *self, PyObject *v)
{
    (void)self;
    const struct node *node = find_node(v);
    if (!node || node->origin == IGNORED)
        Py_RETURN_NONE;
    PyObject *parent = node->parent == NO_PARENT ? Py_None : table.nodes[node->parent].obj;
    return Py_BuildValue("(iOO)", node->kind, parent, node->key);
}

static PyObject *watch_child(PyObject *self, PyObject *args)
{
    (void)self;
    PyObject *v, *key;
    if (!PyArg_ParseTuple(args, "OO:watch_child", &v, &key))
        return NULL;
    const struct node *node = find_node(v);
    uint32_t parent = node ? (uint32_t)(node - table.nodes) : table.n;
    /* A child follows its parent, and the attributes do so directly. */
    uint32_t end = key == Py_None && parent + 2 < table.n ? parent + 2 : table.n;
    for (uint32_t i = parent; i < end; i++) {
        const struct node *child = &table.nodes[i];
        if (child->parent == parent && Py_TYPE(child->key) == Py_TYPE(key) &&
            PyObject_RichCompareBool(child->key, key, Py_EQ) == 1)
            return Py_NewRef(child->obj);
    }
    Py_RETURN_NONE;
}

/* A Python wrapper would appear in tracebacks and shift the stack level of warnings. */
static PyObject *run_import(PyObject *hooks, PyObject *args)
{
    PyObject *load = PyTuple_GET_ITEM(hooks, 0), *before = PyTuple_GET_ITEM(hooks, 1);
    PyObject *done = imports == 0 ? PyObject_CallNoArgs(before) : Py_NewRef(Py_None);
    if (!done)
        return NULL;
    Py_DECREF(done);
    imports++;
    PyObject *module = PyObject_Call(load, args, NULL), *type, *value, *trace;
    imports--;
    PyErr_Fetch(&type, &value, &trace);
    done = PyObject_CallFunction(PyTuple_GET_ITEM(hooks, 2), "OO", module ? module : Py_None,
                                 imports == 0 ? Py_True : Py_False);
    if (!done && module) {
        Py_DECREF(module);
        return NULL;
    }
    Py_XDECREF(done);
    PyErr_Restore(type, value, trace); /* the import's own error takes precedence */
    return module;
}

static PyObject *watch_imports(PyObject *self, PyObject *args)
{
    (void)self;
    static PyMethodDef wrapper = {"run_import", run_import, METH_VARARGS, NULL};
    PyObject *load, *before, *after;
    if (!PyArg_ParseTuple(args, "OOO:watch_imports", &load, &before, &after))
        return NULL;
    return PyCFunction_New(&wrapper, args);
}

static PyMethodDef methods[] = {
    {"watch_module", watch_module, METH_VARARGS,
     "watch_module(module, name, ignored, layout_of): adds what the module holds. Returns the\n"
     "objects of the kind SPECIAL."},
    {"watch_additions", watch_additions, METH_VARARGS,
     "watch_additions(container, layout_of): likewise, what a later import has put into it."},
    {"watch_poll", watch_poll, METH_NOARGS,
     "watch_poll() -> [(object, its previous items)] of those that changed since the last call"},
    {"watch_items", watch_items, METH_O,
     "watch_items(object): its current items; keys and values alternate in a mapping."},
    {"watch_mute", watch_mute, METH_O, "watch_mute(object): stops polling it."},
    {"watch_node", watch_node, METH_O, "watch_node(object) -> (kind, parent, key), or None"},
    {"watch_child", watch_child, METH_VARARGS,
     "watch_child(parent, key): the object that was first found there, or None."},
    {"watch_imports", watch_imports, METH_VARARGS,
     "watch_imports(load, before, after): wraps a function that loads a module. Calls before()\n"
     "if the thread is in no other import, and then after(module or None, outermost)."},
    {NULL, NULL, 0, NULL},
};

int watch_setup(PyObject *module)
{
    if (!table.layouts && memo_init(&table.index) < 0) {
        PyErr_NoMemory();
        return -1;
    }
    if (!table.layouts && !(table.layouts = PyDict_New()))
        return -1;
    return PyModule_AddFunctions(module, methods);
}
