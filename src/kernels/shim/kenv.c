#include "shim/kenv.h"

#include <errno.h>
#include <stdbool.h>
#include <stdio.h>
#include <string.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/formats/text.h"
#include "base/log.h"
#include "base/sys.h"
#include "proc/kproc.h"
#include "shimc/kspec.h"

#define PLACE "{connection_file}"
#define SEED_GIVEN "REITOS_HASH_SEED_GIVEN"

extern char **environ;

static bool has_hash_seed(const json_t *env)
{
    return json_string_length(json_object_get(env, "PYTHONHASHSEED")) > 0;
}

json_t *kenv_make(const json_t *add, const char *hash_seed, const char *id)
{
    json_t *env = json_object();
    for (char **p = environ; p && *p; p++) {
        const char *eq = strchr(*p, '=');
        if (!eq || eq == *p || text_starts_with(*p, "REITOS_TOKEN=") ||
            text_starts_with(*p, "REITOS_CARBON_TOKEN="))
            continue;
        autofree char *name = xstrndup(*p, (size_t)(eq - *p));
        /* A value that is not UTF-8 cannot be carried and is left out. */
        IGNORE_RESULT(json_set_str(env, name, eq + 1));
    }
    const char *name;
    json_t *value;
    json_object_foreach((json_t *)add, name,
                        value) if (json_is_string(value) && *name && !strchr(name, '='))
        json_object_set(env, name, value);
    json_object_del(env, "REITOS_WRITES"); /* the journal of a run that has started the client */
    if (has_hash_seed(env)) {
        json_set_str(env, SEED_GIVEN, "1");
    } else {
        json_set_str(env, "PYTHONHASHSEED", hash_seed);
        json_object_del(env, SEED_GIVEN);
    }
    if (id)
        json_set_str(env, KPROC_MARK, id);
    return env;
}

void kenv_drop_inherited(json_t *env, const json_t *add)
{
    const char *name;
    json_t *value;
    void *next;
    json_object_foreach_safe(env, next, name, value)
    {
        if (!json_object_get(add, name) && strcmp(name, "PYTHONHASHSEED") != 0 &&
            strcmp(name, KPROC_MARK) != 0)
            json_object_del(env, name);
    }
    if (has_hash_seed(add))
        json_set_str(env, SEED_GIVEN, "1");
}

char **kenv_array(const json_t *env)
{
    char **v = xcalloc(json_object_size(env) + 1, sizeof *v);
    size_t n = 0;
    const char *name;
    json_t *value;
    json_object_foreach((json_t *)env, name, value) if (json_is_string(value)) v[n++] =
        xasprintf("%s=%s", name, json_string_value(value));
    return v;
}

static char *substitute(const char *s, const char *value)
{
    struct buf b = BUF_INIT(BUF_DEFAULT_MAX);
    for (const char *hit; (hit = strstr(s, PLACE)); s = hit + strlen(PLACE))
        buf_add(&b, "%.*s%s", (int)(hit - s), s, value);
    buf_add(&b, "%s", s);
    return buf_steal(&b);
}

char **kenv_argv(const json_t *argv, const char *connection_file)
{
    if (!json_is_array(argv) || json_array_size(argv) == 0)
        return NULL;
    char **v = xcalloc(json_array_size(argv) + 1, sizeof *v);
    size_t i;
    json_t *item;
    json_array_foreach(argv, i, item)
    {
        const char *s = json_string_value(item);
        if (!s) {
            kenv_free(v);
            return NULL;
        }
        v[i] = substitute(s, connection_file);
    }
    return v;
}

void kenv_free(char **v)
{
    for (char **p = v; p && *p; p++)
        free(*p);
    free(v);
}

static const char *word(const json_t *argv, size_t i)
{
    const char *s = json_string_value(json_array_get(argv, i));
    return s ? s : "";
}

/* Only tools that run the command in this file system: a container or another host would not find
 * the script. */
static bool is_environment_launcher(const json_t *argv)
{
    const char *program = basename(word(argv, 0));
    return text_is_one_of(program, strlen(program), "uv|conda|mamba|micromamba|pixi|poetry");
}

/* Index of the first word after the options of the interpreter at `python`. */
static size_t skip_python_options(const json_t *argv, size_t python)
{
    size_t i = python + 1;
    while (word(argv, i)[0] == '-' && strcmp(word(argv, i), "-m") != 0)
        i += strcmp(word(argv, i), "-X") == 0 || strcmp(word(argv, i), "-W") == 0 ? 2 : 1;
    return i;
}

static bool runs_module(const json_t *argv, size_t i, const char *module)
{
    return !strcmp(word(argv, i), "-m") && !strcmp(word(argv, i + 1), module);
}

/* Index of the "-m" that starts ipykernel, or 0. *has_python: an interpreter is named before it. */
static size_t find_kernel_module(const json_t *argv, bool *has_python)
{
    *has_python = kspec_is_python(word(argv, 0));
    if (*has_python) {
        size_t i = skip_python_options(argv, 0);
        return runs_module(argv, i, "ipykernel_launcher") ? i : 0;
    }
    size_t module = 1, count = is_environment_launcher(argv) ? json_array_size(argv) : 0;
    while (module < count && !runs_module(argv, module, "ipykernel_launcher") &&
           !runs_module(argv, module, "ipykernel"))
        module++;
    if (module >= count)
        return 0;
    for (size_t i = 1; i < module; i++) {
        bool is_value = !strcmp(word(argv, i - 1), "--python") || !strcmp(word(argv, i - 1), "-p");
        if (!is_value && kspec_is_python(word(argv, i)) && skip_python_options(argv, i) == module)
            *has_python = true;
    }
    return *has_python || !strcmp(basename(word(argv, 0)), "uv") ? module : 0;
}

bool kenv_uses_launcher(const json_t *argv)
{
    bool has_python;
    return is_environment_launcher(argv) && find_kernel_module(argv, &has_python);
}

json_t *kenv_kept_argv(json_t *argv, const char *script)
{
    bool has_python;
    size_t i = find_kernel_module(argv, &has_python);
    if (!*script || !i)
        return json_incref(argv);
    json_t *kept = json_copy(argv);
    json_array_set_new(kept, i, json_string(script));
    json_array_set_new(kept, i + 1, json_string("--kernel"));
    if (!has_python) /* uv run -m ipykernel */
        json_array_insert_new(kept, i, json_string("python"));
    return kept;
}

json_t *kenv_early_argv(json_t *argv, const char *script)
{
    size_t i = skip_python_options(argv, 0);
    if (!*script || strcmp(word(argv, i), "-m") != 0)
        return json_incref(argv);
    json_t *early = json_copy(argv);
    json_array_set_new(early, i, json_string(script));
    json_array_set_new(early, i + 1, json_string("--early-kernel"));
    return early;
}

json_t *kenv_zygote_args(const json_t *argv)
{
    json_t *args = json_array();
    size_t n = json_array_size(argv), i = 0;
    while (i < n && strcmp(json_string_value(json_array_get(argv, i)), "-m") != 0)
        i++;
    for (i += 2; i < n; i++) {
        json_t *item = json_array_get(argv, i);
        json_t *next = json_array_get(argv, i + 1);
        if (next && strcmp(json_string_value(next), PLACE) == 0)
            i++; /* "-f {connection_file}" */
        else if (!strstr(json_string_value(item), PLACE))
            json_array_append(args, item);
    }
    return args;
}

static bool read_seed(const char *path, struct buf *b)
{
    buf_clear(b);
    return fs_read_path(path, b->max, b, NULL) == 0 && b->len > 0 &&
           strspn(b->data, "0123456789") == b->len;
}

char *kenv_hash_seed(const char *data)
{
    autofree char *path = xasprintf("%s/hashseed", data);
    autobuf struct buf b = BUF_INIT(16);
    if (read_seed(path, &b))
        return buf_steal(&b);
    uint32_t r;
    sys.random(&r, sizeof r);
    char *seed = xasprintf("%u", r);
    struct err e = {0};
    autofree char *draft = xasprintf("%s.%s", path, seed);
    if (fs_write_path(draft, seed, strlen(seed), 0600, &e) < 0) {
        log_warn("cannot save the hash seed", "reason", e.msg, NULL);
        return seed;
    }
    /* Of shims that start at the same time, the first one decides. */
    if (link(draft, path) < 0 && errno == EEXIST && read_seed(path, &b)) {
        free(seed);
        seed = buf_steal(&b);
    } else if (rename(draft, path) < 0) { /* the file is damaged, or there are no hard links */
        log_warn("cannot save the hash seed", "reason", strerror(errno), NULL);
    }
    IGNORE_RESULT(unlink(draft)); /* it may have been renamed */
    return seed;
}

static bool may_be_secret(const char *name, const char *value)
{
    static const char *const words[] = {"TOKEN",      "SECRET", "KEY", "PASS",
                                        "CREDENTIAL", "AUTH",   "_PWD"};
    for (size_t i = 0; i < COUNTOF(words); i++) {
        if (strcasestr(name, words[i]))
            return true;
    }
    const char *url = value ? strstr(value, "://") : NULL;
    return url && strchr(url, '@');
}

void kenv_drop_secrets(json_t *env)
{
    const char *name;
    json_t *value;
    void *next;
    json_object_foreach_safe(env, next, name, value)
    {
        if (may_be_secret(name, json_string_value(value)))
            json_object_del(env, name);
    }
}
