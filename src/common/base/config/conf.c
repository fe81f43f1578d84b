#include "base/config/conf.h"

#include <ctype.h>
#include <string.h>
#include <strings.h>

#include "base/alloc.h"
#include "base/config/bucket_url.h"
#include "base/config/conf_path.h"
#include "base/config/conf_value.h"
#include "base/config/data_folder.h"
#include "base/config/ini.h"
#include "base/files/fs.h"
#include "base/formats/number.h"
#include "base/formats/quantity.h"
#include "base/formats/text.h"
#include "base/log.h"
#include "base/sys.h"

#define INTERACTIVE_PREEMPT_S 30

enum type { TYPE_STR, TYPE_INT, TYPE_REAL, TYPE_BOOL };

struct option {
    const char *name;
    enum type type;
    const char *def, *meta, *help;
    size_t offset;
};

static const struct option options[] = {
#define X(field, name, type, def, meta, help) \
    {name, TYPE_##type, def, meta, help, offsetof(struct conf, field)},
    CONF_LIST(X)
#undef X
};

#define INT_MAX_VALUE 1000000000

static int is_enum(const struct option *o)
{
    return strchr(o->meta, '|') &&
           strspn(o->meta, "abcdefghijklmnopqrstuvwxyz-|") == strlen(o->meta);
}

int conf_word(const char *words, const char *value)
{
    size_t n = strlen(value);
    for (const char *w = words; *w;) {
        size_t len = strcspn(w, "|");
        if (len == n && !strncmp(w, value, n))
            return 1;
        w += len + (w[len] == '|');
    }
    return 0;
}

static int parse_bool(const char *value)
{
    static const char *const yes[] = {"true", "yes", "on", "1"};
    static const char *const no[] = {"false", "no", "off", "0"};
    for (size_t i = 0; i < COUNTOF(yes); i++) {
        if (!strcasecmp(value, yes[i]))
            return 1;
        if (!strcasecmp(value, no[i]))
            return 0;
    }
    return -1;
}

static int is_path(const struct option *o)
{
    return text_starts_with(o->meta, "FILE") || !strcmp(o->meta, "DIR");
}

/* "~/" is the home folder: no shell expands it in a file, nor after "--name=". */
static void set_str(struct conf *c, const struct option *o, const char *value)
{
    char **slot = (char **)(void *)((char *)c + o->offset);
    const char *home = sys.env("HOME");
    char *copy = is_path(o) && text_starts_with(value, "~/") && home && *home
                     ? xasprintf("%s%s", home, value + 1)
                     : xstrdup(value);
    free(*slot);
    *slot = copy;
}

/* `where` names the source: "reitos.ini:3: listen", "REITOS_LISTEN", "--listen". A token is never
 * repeated in the message. */
static int set_value(struct conf *c, const struct option *o, const char *value, const char *where,
                     struct err *e)
{
    void *slot = (char *)c + o->offset;
    if (o->type == TYPE_BOOL) {
        int b = parse_bool(value);
        if (b < 0)
            return err_set(e, ERR_CONFIG, "%s: \"%.40s\" is neither true nor false", where, value);
        *(int *)slot = b;
    } else if (o->type == TYPE_INT) {
        struct err why = {0};
        if (quantity_parse(value, o->meta, INT_MAX_VALUE, slot, &why) < 0)
            return err_set(e, ERR_CONFIG, "%s: %s", where, why.msg);
    } else if (o->type == TYPE_REAL) {
        if (number_real(value, INT_MAX_VALUE, slot) < 0)
            return err_set(e, ERR_CONFIG, "%s: \"%.40s\" is not a number like 0.25", where, value);
    } else if (!strcmp(o->meta, "MIB|auto") && strcmp(value, "auto") != 0) {
        int64_t mib;
        if (quantity_parse(value, "MIB", INT_MAX_VALUE, &mib, NULL) < 0)
            return err_set(
                e, ERR_CONFIG,
                "%s: \"%.40s\" must be auto or a whole number of MiB, or a size such as 5G", where,
                value);
        autofree char *digits = xasprintf("%lld", (long long)mib);
        set_str(c, o, digits);
    } else {
        if (is_enum(o) && !conf_word(o->meta, value))
            return err_set(e, ERR_CONFIG, "%s: \"%.40s\" is not one of %s", where, value, o->meta);
        set_str(c, o, value);
    }
    return 0;
}

static const struct option *find(const char *name, size_t len)
{
    for (size_t i = 0; i < COUNTOF(options); i++)
        if (strlen(options[i].name) == len && !strncmp(options[i].name, name, len))
            return &options[i];
    return NULL;
}

/* What other notebook servers call it. */
static const char *elsewhere(const char *name)
{
    static const char *const pairs[][2] = {
        {"port", "listen"}, {"ip", "listen"}, {"notebook-dir", "root"}, {"root-dir", "root"}};
    for (size_t i = 0; i < COUNTOF(pairs); i++)
        if (strcmp(name, pairs[i][0]) == 0)
            return pairs[i][1];
    return NULL;
}

static int unknown(const char *where, const char *dashes, const char *name, struct err *e)
{
    const char *names[COUNTOF(options)];
    for (size_t i = 0; i < COUNTOF(options); i++)
        names[i] = options[i].name;
    const char *near = elsewhere(name);
    if (!near)
        near = conf_nearest(name, names, COUNTOF(names));
    if (near)
        return err_set(e, ERR_CONFIG, "%sunknown option %s%.64s; did you mean %s%s?", where, dashes,
                       name, dashes, near);
    return err_set(e, ERR_CONFIG, "%sunknown option %s%.64s; --help lists all options", where,
                   dashes, name);
}

void conf_defaults(struct conf *c)
{
    *c = (struct conf){0};
    for (size_t i = 0; i < COUNTOF(options); i++) {
        struct err e = {0};
        if (set_value(c, &options[i], options[i].def, options[i].name, &e) < 0)
            abort(); /* the table itself is wrong */
    }
}

void conf_free(struct conf *c)
{
    for (size_t i = 0; i < COUNTOF(options); i++) {
        if (options[i].type != TYPE_STR)
            continue;
        char **slot = (char **)(void *)((char *)c + options[i].offset);
        free(*slot);
        *slot = NULL;
    }
}

/* --- INI ----------------------------------------------------------------------------------- */

struct ini_source {
    struct conf *c;
    const char *file;
    bool seen[COUNTOF(options)];
};

static enum conf_syntax syntax_of(const struct option *o)
{
    if (is_path(o))
        return CONF_PATH;
    if (!strcmp(o->meta, "COMMAND"))
        return CONF_COMMAND;
    if (strstr(o->meta, "LIMIT"))
        return CONF_LIMIT;
    if (strstr(o->meta, ",...") || !strcmp(o->meta, "NAMES"))
        return CONF_NAMES;
    return conf_word("TOKEN|REGEX", o->meta) ? CONF_TEXT : CONF_WORD;
}

static const struct option *find_key(const char *name)
{
    autofree char *key = text_normalize_spaces(name, strlen(name));
    for (char *p = key; *p; p++)
        *p = (char)(*p == '_' ? '-' : tolower((unsigned char)*p));
    return find(key, strlen(key));
}

/* The characters between the paths in this value; NULL if it holds no path. */
static const char *path_separators(const struct option *o, const char *value)
{
    if (!strcmp(o->meta, "DIR,..."))
        return ",";
    if (strstr(o->meta, "unix:PATH"))
        return ":";
    if ((is_path(o) || conf_word(o->meta, "SOCKET")) && !strstr(value, "://"))
        return "";
    return NULL;
}

static int set_from_file(struct ini_source *s, const struct option *o, const char *raw,
                         const char *where, struct err *e)
{
    struct conf_value value;
    if (conf_value_parse(raw, syntax_of(o), &value, e) < 0)
        return err_wrap(e, "%s", where);
    autofree char *text = value.text;
    if (value.ambiguous)
        log_warn(
            "text after ' ;' is read as a comment; quote the value or start the comment with #",
            "option", where, NULL);
    if (s->seen[o - options])
        log_warn("option is set more than once; only the last value applies", "option", where,
                 NULL);
    s->seen[o - options] = true;
    const char *separators = path_separators(o, text);
    if (!separators || *raw == '\'')
        return set_value(s->c, o, text, where, e);
    autofree char *expanded = NULL;
    if (conf_path_expand(text, separators, &expanded, e) < 0)
        return err_wrap(e, "%s", where);
    return set_value(s->c, o, expanded, where, e);
}

static int apply_setting(void *arg, const struct ini_setting *setting, struct err *e)
{
    struct ini_source *s = arg;
    autofree char *where = xasprintf("%s:%d: ", s->file, setting->line);
    if (!*setting->section)
        return err_set(e, ERR_CONFIG, "%soption outside a section; put [reitos] above it", where);
    if (strcasecmp(setting->section, "reitos") != 0)
        return err_set(e, ERR_CONFIG, "%sunknown section [%.64s]; options belong in [reitos]",
                       where, setting->section);
    const struct option *o = find_key(setting->name);
    if (!o)
        return unknown(where, "", setting->name, e);
    autofree char *full = xasprintf("%s%.64s", where, setting->name);
    return set_from_file(s, o, setting->value, full, e);
}

int conf_parse_ini(struct conf *c, const char *file, const char *text, size_t len, struct err *e)
{
    struct err own = {0};
    autobuf struct buf storage = BUF_INIT(2 * CONF_FILE_MAX);
    struct slice decoded;
    if (text_decode(text, len, &storage, &decoded, &own) < 0)
        return err_set(e, ERR_CONFIG, "%s: %s", file, own.msg);
    struct ini_source s = {.c = c, .file = file};
    return ini_read(file, decoded, CONF_LINE_MAX - 2, apply_setting, &s, e ? e : &own);
}

static char *home_path(const char *xdg, const char *below_home, const char *name)
{
    const char *dir = sys.env(xdg);
    if (dir && *dir == '/')
        return xasprintf("%s/%s", dir, name);
    const char *home = sys.env("HOME");
    return home && *home ? xasprintf("%s/%s/%s", home, below_home, name) : NULL;
}

char *conf_user_path(const char *name)
{
    autofree char *path = home_path("XDG_CONFIG_HOME", ".config", name);
    return path && !conf_user_path_disabled(path) ? STEAL(path) : NULL;
}

int conf_default_data(char **ret, struct err *e)
{
    /* A user's named JupyterHub servers run concurrently with one home folder. */
    const char *server = sys.env("JUPYTERHUB_SERVER_NAME");
    autofree char *name =
        server && *server ? xasprintf("reitos-server-%s", server) : xstrdup("reitos");
    for (char *slash = strchr(name, '/'); slash; slash = strchr(slash, '/'))
        *slash = '_';
    char *dir = home_path("XDG_DATA_HOME", ".local/share", name);
    if (!dir)
        return err_set(e, ERR_CONFIG, "no data folder: HOME is not set; set --data or REITOS_DATA");
    *ret = dir;
    return 0;
}

static int load_file(struct conf *c, const char *path, int must, struct err *e)
{
    autobuf struct buf text = BUF_INIT(CONF_FILE_MAX);
    struct err why = {0};
    int r = fs_read_path(path, CONF_FILE_MAX, &text, &why);
    if (r == ERR_NOT_FOUND && !must)
        return 0;
    if (r < 0)
        return err_set(e, ERR_CONFIG, "configuration file %s", why.msg);
    return conf_parse_ini(c, path, buf_str(&text), text.len, e);
}

/* --- environment and flags ----------------------------------------------------------------- */

static char *env_name(const struct option *o)
{
    char *name = xasprintf("REITOS_%s", o->name);
    for (char *p = name; *p; p++)
        *p = *p == '-' ? '_' : (char)(*p >= 'a' && *p <= 'z' ? *p - 'a' + 'A' : *p);
    return name;
}

static int load_env(struct conf *c, struct err *e)
{
    for (size_t i = 0; i < COUNTOF(options); i++) {
        autofree char *name = env_name(&options[i]);
        const char *value = sys.env(name);
        int r = value ? set_value(c, &options[i], value, name, e) : 0;
        if (r < 0)
            return r;
    }
    return 0;
}

#define TEXT_STR(value) json_string(value)
#define TEXT_INT(value) json_sprintf("%lld", (long long)(value))
#define TEXT_BOOL(value) TEXT_INT(value)
#define TEXT_REAL(value) json_sprintf("%f", value)

json_t *conf_to_environment(const struct conf *c)
{
    json_t *values[] = {
#define X(field, name, type, def, meta, help) TEXT_##type(c->field),
        CONF_LIST(X)
#undef X
    };
    json_t *env = json_object();
    for (size_t i = 0; i < COUNTOF(options); i++) {
        autofree char *name = env_name(&options[i]);
        json_object_set_new(env, name, values[i]);
    }
    return env;
}

struct flag {
    const struct option *option;
    const char *value;
    int used; /* entries of argv: 1 or 2 */
};

static int unknown_flag(const char *arg, struct err *e)
{
    int dashes = text_starts_with(arg, "--") ? 2 : 1;
    autofree char *word = xstrndup(arg + dashes, strcspn(arg + dashes, "="));
    return unknown("", dashes == 2 ? "--" : "-", word, e);
}

/* "--no-NAME" */
static int take_no(const char *name, struct flag *ret, struct err *e)
{
    autofree char *word = xstrndup(name, strcspn(name, "="));
    const struct option *o = find(word, strlen(word));
    if (!o)
        return unknown("", "--no-", word, e);
    if (o->type == TYPE_BOOL && name[strlen(word)])
        return err_set(e, ERR_CONFIG, "--no-%s takes no value", word);
    if (o->type != TYPE_BOOL)
        return err_set(e, ERR_CONFIG, "--no-%s is not an option; --%s%s%s is", word, word,
                       *o->meta ? " " : "", o->meta);
    *ret = (struct flag){o, "false", 1};
    return 0;
}

/* Takes the flag at argv[i] apart. */
static int take_flag(int argc, char **argv, int i, struct flag *ret, struct err *e)
{
    const char *name = argv[i] + 2, *eq = strchr(name, '=');
    size_t len = eq ? (size_t)(eq - name) : strlen(name);
    const struct option *o = text_starts_with(argv[i], "--") ? find(name, len) : NULL;
    if (!o)
        return text_starts_with(argv[i], "--no-") ? take_no(name + 3, ret, e)
                                                  : unknown_flag(argv[i], e);
    if (eq)
        *ret = (struct flag){o, eq + 1, 1};
    else if (o->type == TYPE_BOOL)
        *ret = (struct flag){o, "true", 1};
    else if (i + 1 < argc)
        *ret = (struct flag){o, argv[i + 1], 2};
    else
        return err_set(e, ERR_CONFIG, "--%s needs a value: --%s %s", o->name, o->name, o->meta);
    return 0;
}

/* Applies all flags, or (config_only) just --config. */
static int load_flags(struct conf *c, int argc, char **argv, int config_only, int *ret_used,
                      struct err *e)
{
    int i = 1;
    while (i < argc && argv[i][0] == '-' && argv[i][1]) {
        if (!strcmp(argv[i], "--")) {
            i++;
            break;
        }
        struct flag f = {0};
        int r = take_flag(argc, argv, i, &f, e);
        if (r < 0)
            return r;
        if (!config_only || f.option->offset == offsetof(struct conf, config)) {
            autofree char *where = xasprintf("--%s", f.option->name);
            r = set_value(c, f.option, f.value, where, e);
            if (r < 0)
                return r;
        }
        i += f.used;
    }
    *ret_used = i - 1;
    return 0;
}

/* Others read it from other folders. Links stay: an environment is named by where bin/python lies.
 */
static void make_absolute(struct conf *c, const char *name, const char *file)
{
    autofree char *cwd = *file && *file != '/' ? getcwd(NULL, 0) : NULL;
    if (!cwd)
        return;
    autofree char *whole = xasprintf("%s/%s", cwd, file);
    set_str(c, find(name, strlen(name)), whole);
}

/* It may be FILE:COLUMN, and the name of a country. */
static int is_file(const char *carbon)
{
    const char *colon = strrchr(carbon, ':');
    autofree char *file = xstrndup(carbon, colon ? (size_t)(colon - carbon) : strlen(carbon));
    return access(carbon, F_OK) == 0 || access(file, F_OK) == 0;
}

/* A stopped broker leaves its inventory file, so that nobody falls back to a private queue. */
static void resolve_broker(struct conf *c)
{
    if (!strcmp(c->broker, "none"))
        set_str(c, find("broker", 6), "");
    else if (!*c->broker && access(CONF_BROKER_SOCKET ".json", F_OK) == 0)
        set_str(c, find("broker", 6), CONF_BROKER_SOCKET);
    make_absolute(c, "broker", c->broker);
}

/* Without being asked to. Nodes replicate among themselves, and the mirror reads meta.db. */
static int can_mirror(const struct conf *c)
{
    return !*c->nodes && !*c->meta;
}

static int choose_data(struct conf *c, struct err *e)
{
    autofree char *usual = NULL, *local = NULL;
    int r = conf_default_data(&usual, e);
    if (r == 0 && *c->workers) { /* the folders of an on-demand server */
        autofree char *parent = usual;
        usual = xasprintf("%s/workers", parent);
        r = data_folder_scratch(c->scratch, usual, &local, e);
    } else if (r == 0 && can_mirror(c)) {
        r = data_folder_choose(c->scratch, usual, strcmp(c->mirror, "none") != 0, &local, e);
    }
    if (r < 0)
        return r;
    set_str(c, find("data", 4), local ? local : usual);
    if (!local || *c->mirror)
        return 0;
    set_str(c, find("mirror", 6), usual);
    /* For child processes, which are given only --data. A full disk is reported elsewhere. */
    IGNORE_RESULT(data_folder_remember_mirror(local, usual, NULL));
    return 0;
}

/* Refuses a value that would become a folder on this machine's disk by accident. A mirror that an
 * earlier release created under such a name can still be opened. */
static int check_mirror_folder(const char *value, struct err *e)
{
    bool is_url = bucket_url_is_mistyped(value);
    bool is_unexpanded = strchr("\"'`$~{< ", *value) != NULL;
    if (!is_url && !is_unexpanded)
        return 0;
    autofree char *files = xasprintf("%s/mirror", value);
    if ((*value == '/' || !is_url) && access(files, F_OK) == 0)
        return 0;
    if (is_unexpanded)
        return err_set(e, ERR_CONFIG,
                       "mirror: the value starts with the character %c; expected a folder or "
                       "s3://BUCKET/PATH, without quotes, spaces or variables (%%env keeps them)",
                       *value);
    return err_set(e, ERR_CONFIG,
                   "mirror: the value looks like a mistyped URL; expected a folder or "
                   "s3://BUCKET/PATH, with two slashes and nothing in front");
}

static int resolve_mirror(struct conf *c, struct err *e)
{
    autofree char *remembered = *c->mirror || !can_mirror(c) ? NULL : data_folder_mirror(c->data);
    if (remembered)
        set_str(c, find("mirror", 6), remembered);
    if (!strcmp(c->mirror, "none"))
        set_str(c, find("mirror", 6), "");
    if (!*c->mirror)
        return 0;
    if (*c->meta)
        return err_set(e, ERR_CONFIG, "mirror cannot be combined with meta");
    if (bucket_url_has_scheme(c->mirror)) {
        autofree char *url = NULL;
        if (bucket_url_normalize(c->mirror, &url, e) < 0)
            return err_wrap(e, "mirror");
        set_str(c, find("mirror", 6), url);
        return 0;
    }
    if (!remembered && check_mirror_folder(c->mirror, e) < 0)
        return ERR_CONFIG;
    make_absolute(c, "mirror", c->mirror);
    autofree char *data = realpath(c->data, NULL); /* the mirror is not resolved: it may hang */
    if (!strcmp(c->mirror, c->data) || (data && !strcmp(c->mirror, data)))
        return err_set(e, ERR_CONFIG, "mirror: %s is the data folder; choose another one", c->data);
    return 0;
}

static int load_all(struct conf *c, int argc, char **argv, int *ret_used, struct err *e)
{
    const char *env = sys.env("REITOS_CONFIG");
    if (env)
        set_str(c, find("config", 6), env);
    int r = load_flags(c, argc, argv, 1, ret_used, e);
    if (r < 0)
        return r;
    autofree char *file = xstrdup(c->config);
    autofree char *usual = conf_user_path("reitos/reitos.ini");
    if (*file)
        r = load_file(c, file, 1, e);
    else if (usual)
        r = load_file(c, usual, 0, e);
    if (r < 0)
        return r;
    r = load_env(c, e);
    if (r < 0)
        return r;
    r = load_flags(c, argc, argv, 0, ret_used, e);
    if (r < 0)
        return r;
    if (c->lend_max_loss < 1 || c->lend_max_loss > 100)
        return err_set(e, ERR_CONFIG, "lend-max-loss: %lld is not a percentage from 1 to 100",
                       (long long)c->lend_max_loss);
    resolve_broker(c);
    make_absolute(c, "python", c->python);
    if (is_file(c->carbon))
        make_absolute(c, "carbon", c->carbon);
    r = *c->data ? 0 : choose_data(c, e);
    if (r >= 0)
        r = resolve_mirror(c, e);
    /* The rest is for output, undo logs, garbage collection and the user's temporary files. */
    if (*c->mirror && !c->state_quota)
        c->state_quota = c->scratch_limit - c->scratch_limit / 2;
    return r;
}

int conf_load(struct conf *c, int argc, char **argv, int *ret_used, struct err *e)
{
    struct conf new;
    int used = 0;
    conf_defaults(&new);
    int r = load_all(&new, argc, argv, &used, e);
    if (r < 0) {
        conf_free(&new);
        *c = (struct conf){0};
        return r;
    }
    *c = new;
    *ret_used = used;
    return 0;
}

static bool is_interactive(const struct conf *c)
{
    return !strcmp(c->lend_policy, "interactive");
}

const char *conf_policy(const struct conf *c)
{
    return is_interactive(c) ? "fair-share" : c->lend_policy;
}

int64_t conf_preempt_s(const struct conf *c)
{
    return !c->lend_preempt && is_interactive(c) ? INTERACTIVE_PREEMPT_S : c->lend_preempt;
}
