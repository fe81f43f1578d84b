/* Configuration: one option table for the daemon, from which come the values, --help, the man page
 * and shell completion.
 *
 * Precedence: defaults < INI file ([reitos] section, key = option name) < environment
 * REITOS_<NAME> (dashes as underscores) < flags. An unknown key, flag or malformed value is
 * ERR_CONFIG naming where it stands. Set up once before threads; read-only afterwards.
 */
#ifndef REITOS_BASE_CONF_H
#define REITOS_BASE_CONF_H

#include "base/buf.h"
#include "base/err.h"

/* field, option name, type (STR, INT, REAL, BOOL), default, metavar, help */
#define CONF_LIST(X)                                                                             \
    X(config, "config", STR, "", "FILE",                                                         \
      "configuration file (default: $XDG_CONFIG_HOME/reitos/reitos.ini if present)")             \
    X(listen, "listen", STR, "127.0.0.1:8888", "ADDR:PORT|unix:PATH",                            \
      "where to listen; port 0 takes any free one")                                              \
    X(root, "root", STR, ".", "DIR", "folder that is served; nothing outside it can be reached") \
    X(data, "data", STR, "", "DIR",                                                              \
      "kernels, journals, state (default: $XDG_DATA_HOME/reitos); a local disk")                 \
    X(token, "token", STR, "", "TOKEN",                                                          \
      "access token; none: no login (default: random, printed once)")                            \
    X(base_url, "base-url", STR, "/", "/PATH/", "prefix of every URL")                           \
    X(tls_cert, "tls-cert", STR, "", "FILE", "TLS certificate chain (PEM)")                      \
    X(tls_key, "tls-key", STR, "", "FILE", "TLS private key (PEM)")                              \
    X(allow_remote, "allow-remote", BOOL, "false", "",                                           \
      "permit listening beyond loopback without TLS")                                            \
    X(allow_origin, "allow-origin", STR, "", "ORIGIN|*", "origin whose pages may use the API")   \
    X(allow_origin_pat, "allow-origin-pat", STR, "", "REGEX", "origins allowed, matched whole")  \
    X(allow_host, "allow-host", STR, "", "NAME,...", "further Host names that are accepted")     \
    X(python, "python", STR, "", "FILE",                                                         \
      "interpreter of the default kernel (default: build/venv)")                                 \
    X(preload, "preload", STR, "numpy,pandas", "NAMES", "modules that a zygote imports ahead")   \
    X(spares, "spares", INT, "1", "N", "kernels initialised ahead")                              \
    X(zygote, "zygote", BOOL, "true", "", "start Python kernels by fork")                        \
    X(default_kernel, "default-kernel", STR, "python3", "NAME",                                  \
      "kernelspec used when none is named")                                                      \
    X(grace, "grace", INT, "60", "SECONDS", "kernels outlive a vanished daemon for so long")     \
    X(sleep_after, "sleep-after", INT, "1800", "SECONDS",                                        \
      "drop the process of a kernel idle for so long until it is needed; 0: never")              \
    X(cull_idle, "cull-idle-timeout", INT, "0", "SECONDS",                                       \
      "stop kernels idle for so long; 0: never")                                                 \
    X(cull_interval, "cull-interval", INT, "300", "SECONDS",                                     \
      "how often idle kernels are looked for")                                                   \
    X(cull_connected, "cull-connected", BOOL, "false", "", "also stop kernels with open pages")  \
    X(cull_busy, "cull-busy", BOOL, "false", "", "also stop busy kernels")                       \
    X(cull_terminals, "cull-terminals", INT, "0", "SECONDS",                                     \
      "close terminals idle for so long; 0: never")                                              \
    X(terminals, "terminals", BOOL, "true", "", "offer terminals")                               \
    X(journal_limit, "journal-limit", INT, "1024", "MIB", "journal kept per kernel")             \
    X(state, "state", BOOL, "true", "", "keep the state of kernels, a version after each cell")  \
    X(state_quota, "state-quota", INT, "0", "MIB",                                               \
      "disk that versions may take; beyond it they are not saved; 0: no limit")                  \
    X(history_limit, "history-limit", STR, "auto", "MIB|auto",                                   \
      "prune old versions beyond this size; 0: no limit; auto: the data folder's default")       \
    X(save_every_cell, "save-every-cell", BOOL, "false", "",                                     \
      "never coalesce the saves of cells that change large data")                                \
    X(lend_policy, "lend-policy", STR, "on-demand", "on-demand|fair-share|las",                  \
      "whose cell is next; las: long ones are paused for short ones")                            \
    X(lend_half_life, "lend-half-life", INT, "86400", "SECONDS",                                 \
      "fair-share: what was used so long ago counts half")                                       \
    X(user_limit, "user-limit", STR, "", "LIMIT",                                                \
      "what one user may have, as 'gpu=2 cpu=8 mem=64G gpu-hours=40/7d kernels=20'")             \
    X(group_limit, "group-limit", STR, "", "GROUP: LIMIT;...",                                   \
      "the same for all users of a group together, as 'students: gpu=4; staff: gpu=8'")          \
    X(lend_long, "lend-long", INT, "600", "SECONDS",                                             \
      "las: cells that have run for so long are paused when others wait")                        \
    X(lend_page_out, "lend-page-out", INT, "25", "PERCENT",                                      \
      "las: paused cells leave memory for swap when less than that is available; 0: never")      \
    X(lend_hold, "lend-hold", INT, "3600", "SECONDS",                                            \
      "longest time for which %reitos hold keeps devices between cells; 0: none")                \
    X(lend_gpus, "lend-gpus", BOOL, "false", "",                                                 \
      "GPUs are lent to cells that ask for them; others see none")                               \
    X(gpu_checkpoint_timeout, "gpu-checkpoint-timeout", INT, "120", "SECONDS",                   \
      "deadline for a driver checkpoint or restore; 0: do not use checkpoints")                  \
    X(gpu_ignore_processes, "gpu-ignore-processes", STR, "", "NAME,...",                         \
      "further programs whose use of a GPU does not prevent leasing it")                         \
    X(simulated, "simulated-devices", INT, "0", "N",                                             \
      "made-up devices for learning and tests, called SIMULATED everywhere")                     \
    X(hidden, "allow-hidden", BOOL, "false", "", "serve files whose name begins with a dot")     \
    X(symlink_targets, "symlink-targets", STR, "", "DIR,...",                                    \
      "folders outside --root that symbolic links may lead to")                                  \
    X(carbon, "carbon", STR, "", "FILE|COUNTRY|GRAMS|URL",                                       \
      "what a kWh emits: a CSV file of hours, DEU, 381 (g CO2e), or a service on the web")       \
    X(carbon_token, "carbon-token", STR, "", "TOKEN", "for that service: its header auth-token") \
    X(price_device, "price-device", REAL, "0", "PRICE",                                          \
      "price of a device for an hour, in any currency")                                          \
    X(price_energy, "price-energy", REAL, "0", "PRICE", "price of a kWh, in the same currency")  \
    X(meta, "meta", STR, "", "URL",                                                              \
      "control records for several nodes: etcd://HOST:PORT,... (default: a file in --data)")     \
    X(nodes, "nodes", STR, "", "ADDR:PORT", "where other nodes of a cluster reach this one")     \
    X(node_key, "node-key", STR, "", "FILE", "key and certificate of this node (PEM)")           \
    X(node_address, "node-address", STR, "", "HOST[:PORT]",                                      \
      "what other nodes are told to connect to (default: as --nodes)")                           \
    X(heartbeat_timeout, "heartbeat-timeout", INT, "800", "MS",                                  \
      "a node without a heartbeat for this long is suspected; the same on all nodes")            \
    X(copy_files, "copy-files", BOOL, "false", "",                                               \
      "each node has a --root of its own: files are copied between them")                        \
    X(node_transient, "node-transient", BOOL, "false", "",                                       \
      "this node and its data go when it ends: the others have copies, and forget it")           \
    X(node_zone, "node-zone", STR, "", "NAME",                                                   \
      "rack or zone of this node: copies of its kernels' states go to others first")             \
    X(copy_rate, "copy-rate", INT, "0", "MB",                                                    \
      "copies of other nodes' kernels come at most so fast, a second; 0: no limit")              \
    X(log, "log", STR, "text", "text|json", "form of the log on stderr")                         \
    X(log_level, "log-level", STR, "info", "debug|info|warning|error", "least level that is logged")

#define CONF_TYPE_STR const char *
#define CONF_TYPE_INT int64_t
#define CONF_TYPE_REAL double
#define CONF_TYPE_BOOL int

struct conf {
#define X(field, name, type, def, meta, help) CONF_TYPE_##type field;
    CONF_LIST(X)
#undef X
};

/* Fills `c` from all sources. Flags are "--name value", "--name=value", "--flag", "--no-flag".
 * Stops at the first non-option, or after "--"; *ret_used is the number of argv entries consumed
 * (argv[0] is skipped and not counted, so argv[1 + used] is what follows). Strings are owned by
 * `c` until conf_free(). An empty `data` has become the default folder, a relative `python` an
 * absolute path, "~/" at the start of any file or folder the home folder. On failure `c` is empty.
 * --help, --man, --version and the like are the program's: look for them before. */
int conf_load(struct conf *c, int argc, char **argv, int *ret_used, struct err *e) WARN_UNUSED;
void conf_free(struct conf *c);

/* The layers of conf_load one by one, on a `c` that conf_defaults() has filled. `file` is the name
 * that errors carry ("reitos.ini:3: ..."). */
void conf_defaults(struct conf *c);
int conf_parse_ini(struct conf *c, const char *file, const char *text, size_t len,
                   struct err *e) WARN_UNUSED;
#define CONF_FILE_MAX ((size_t)1 << 20)
#define CONF_LINE_MAX 4096

/* The data folder when none is configured: $XDG_DATA_HOME/reitos or ~/.local/share/reitos.
 * Heap string; ERR_CONFIG when there is no home folder. */
int conf_default_data(char **ret, struct err *e) WARN_UNUSED;

/* The member of `names` (n of them) nearest to `word`, NULL when none is near. */
const char *conf_nearest(const char *word, const char *const *names, size_t n);
/* Appends `text` in lines of at most `width` columns; all but the first begin with `indent`
 * spaces; `column` is where the first one starts. */
void conf_wrap(struct buf *out, const char *text, int column, int indent, int width);
/* Whether `value` is one of the words of "a|b|c". */
int conf_word(const char *words, const char *value);
/* Appends `text` safe for roff: dashes and backslashes escaped, no line begins a request. */
void conf_roff(struct buf *out, const char *text);

void conf_help(struct buf *out);                            /* option list for --help, grouped */
void conf_man(struct buf *out);                             /* the manual page reitosd(8) */
void conf_completion(struct buf *out, const char *program); /* bash completion */

#endif
