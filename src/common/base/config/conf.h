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
#include "base/formats/json.h"

/* field, option name, type (STR, INT, REAL, BOOL), default, metavar, help */
#define CONF_LIST(X)                                                                           \
    X(config, "config", STR, "", "FILE",                                                       \
      "configuration file (default: $XDG_CONFIG_HOME/reitos/reitos.ini if present)")           \
    X(listen, "listen", STR, "127.0.0.1:8888", "ADDR:PORT|unix:PATH",                          \
      "address to listen on; port 0 selects a free port")                                      \
    X(root, "root", STR, ".", "DIR",                                                           \
      "folder to serve; the file API is confined to it and to --symlink-targets")              \
    X(data, "data", STR, "", "DIR",                                                            \
      "local folder for journals and saved state (default: $XDG_DATA_HOME/reitos)")            \
    X(mirror, "mirror", STR, "", "DIR",                                                        \
      "folder or s3:// URL for a copy of saved state, or none (default: on a network home)")   \
    X(scratch, "scratch", STR, "", "DIR",                                                      \
      "where the data folder is created on a network home (default: /var/tmp or /tmp)")        \
    X(scratch_limit, "scratch-limit", INT, "0", "MIB",                                         \
      "space that may be used there; half of it is the default state-quota; 0: no limit")      \
    X(workers, "workers", STR, "", "'PROVIDER OPTIONS'",                                       \
      "run the kernels' GPU cells on slurm or kubernetes; see reitos cluster up")              \
    X(token, "token", STR, "", "TOKEN",                                                        \
      "access token; 'none' disables login (default: random, printed at startup)")             \
    X(base_url, "base-url", STR, "/", "/PATH/", "prefix of every URL")                         \
    X(tls_cert, "tls-cert", STR, "", "FILE", "TLS certificate chain (PEM)")                    \
    X(tls_key, "tls-key", STR, "", "FILE", "TLS private key (PEM)")                            \
    X(allow_remote, "allow-remote", BOOL, "false", "",                                         \
      "allow listening on a non-loopback address without TLS")                                 \
    X(allow_origin, "allow-origin", STR, "", "ORIGIN|*",                                       \
      "origin allowed to make cross-origin API requests")                                      \
    X(allow_origin_pat, "allow-origin-pat", STR, "", "REGEX",                                  \
      "allowed origins; the pattern must match the whole origin")                              \
    X(allow_host, "allow-host", STR, "", "NAME,...",                                           \
      "additional accepted values of the Host header")                                         \
    X(python, "python", STR, "", "FILE",                                                       \
      "interpreter of the default kernel (default: that of the installation)")                 \
    X(preload, "preload", STR, "numpy,pandas", "NAMES",                                        \
      "modules to import before kernels are forked")                                           \
    X(spares, "spares", INT, "1", "N", "number of kernels to start in advance")                \
    X(zygote, "zygote", BOOL, "true", "", "fork Python kernels from a preloaded process")      \
    X(default_kernel, "default-kernel", STR, "python3", "NAME",                                \
      "kernelspec to use when a request names none")                                           \
    X(grace, "grace", INT, "60", "SECONDS", "how long kernels keep running without a daemon")  \
    X(background, "background", BOOL, "false", "",                                             \
      "set by kernel proxies: exit when no kernel needs the daemon or another one starts")     \
    X(reclaim_after, "reclaim-after", INT, "1800", "SECONDS",                                  \
      "idle time before a kernel releases memory, keeping its process; 0: never")              \
    X(sleep_after, "sleep-after", INT, "0", "SECONDS",                                         \
      "idle time before a kernel sleeps (its process exits, its state is kept); 0: off")       \
    X(cull_idle, "cull-idle-timeout", INT, "0", "SECONDS",                                     \
      "idle time before a kernel is shut down; 0: never")                                      \
    X(cull_interval, "cull-interval", INT, "300", "SECONDS",                                   \
      "interval between checks for idle kernels")                                              \
    X(cull_connected, "cull-connected", BOOL, "false", "",                                     \
      "also cull kernels with connected clients")                                              \
    X(cull_busy, "cull-busy", BOOL, "false", "", "also cull busy kernels")                     \
    X(cull_terminals, "cull-terminals", INT, "0", "SECONDS",                                   \
      "idle time before a terminal is closed; 0: never")                                       \
    X(terminals, "terminals", BOOL, "true", "", "enable terminals")                            \
    X(gate_terminals, "gate-terminals", BOOL, "true", "",                                      \
      "put programs in terminals in the GPU queue")                                            \
    X(port_proxy, "port-proxy", BOOL, "true", "",                                              \
      "serve the user's local web applications at /proxy/PORT/")                               \
    X(journal_limit, "journal-limit", INT, "1024", "MIB",                                      \
      "maximum size of the output journal of each kernel")                                     \
    X(state, "state", BOOL, "true", "", "save kernel state as a version after each cell")      \
    X(resume_kernels, "resume-kernels", BOOL, "true", "",                                      \
      "start a notebook's kernel with the state it had when its server or host stopped")       \
    X(always_resume, "always-resume", BOOL, "false", "",                                       \
      "load that state at once, even if the notebook then runs from its first cell")           \
    X(keep_busy_kernels, "keep-busy-kernels", BOOL, "true", "",                                \
      "let a running cell finish after its window of VS Code is closed")                       \
    X(keep_notices, "keep-notices", BOOL, "false", "",                                         \
      "keep the notices of REITOS in notebooks that clients save")                             \
    X(state_quota, "state-quota", INT, "0", "MIB",                                             \
      "disk quota for saved state; saves fail when it is reached; 0: no limit")                \
    X(history_limit, "history-limit", STR, "auto", "MIB|auto",                                 \
      "prune old versions beyond this size; 0: no limit; auto: the data folder's default")     \
    X(space_budget, "space-budget", STR, "auto", "MIB|auto",                                   \
      "space for all saved state; 0: no budget; auto: half of what other files leave free")    \
    X(write_budget, "write-budget", STR, "auto", "MIB|auto",                                   \
      "disk writes of savepoints per day; 0: write all; auto: 0.5 TB, or 0 with a mirror")     \
    X(autosave_interval, "autosave-interval", INT, "60", "SECONDS",                            \
      "time between savepoints inside a long cell; 0: none")                                   \
    X(auto_continue, "auto-continue", BOOL, "false", "",                                       \
      "continue a crashed cell from its savepoint; busy kernels outlive a lost server")        \
    X(notify_command, "notify-command", STR, "", "COMMAND",                                    \
      "shell command to run when a long cell finishes, fails or continues automatically")      \
    X(notify_after, "notify-after", INT, "60", "SECONDS",                                      \
      "run time from which a cell counts as long for --notify-command")                        \
    X(save_every_cell, "save-every-cell", BOOL, "false", "",                                   \
      "save after each cell, also if it has changed large data")                               \
    X(model_folders, "model-folders", STR, "", "DIR,...",                                      \
      "read-only folders of models that saved state may refer to, as it does to model caches") \
    X(copy_model_weights, "copy-model-weights", BOOL, "false", "",                             \
      "save copies of weights even if a model cache holds them")                               \
    X(lend_policy, "lend-policy", STR, "interactive", "interactive|on-demand|fair-share|las",  \
      "queue order; interactive is fair-share with preemption after 30 s")                     \
    X(lend_preempt, "lend-preempt", INT, "0", "SECONDS",                                       \
      "pause a GPU cell after this time for cells that have run less; 0: as the policy does")  \
    X(lend_savepoints, "lend-savepoints", STR, "auto", "auto|always|off",                      \
      "preempt a run through its savepoint: if a pause is worse, always, or never")            \
    X(lend_max_loss, "lend-max-loss", INT, "10", "PERCENT",                                    \
      "share of a long run's time that hand-overs may take; 100: no limit")                    \
    X(lend_half_life, "lend-half-life", INT, "86400", "SECONDS",                               \
      "fair-share: half-life of past usage")                                                   \
    X(user_limit, "user-limit", STR, "", "LIMIT",                                              \
      "per-user quota, such as 'gpu=2 cpu=8 mem=64G gpu-hours=40/7d kernels=20'")              \
    X(group_limit, "group-limit", STR, "", "GROUP: LIMIT;...",                                 \
      "quotas shared by the members of a group, such as 'students: gpu=4; staff: gpu=8'")      \
    X(lend_long, "lend-long", INT, "600", "SECONDS",                                           \
      "las: run time after which a cell may be paused for waiting cells")                      \
    X(lend_page_out, "lend-page-out", INT, "25", "PERCENT",                                    \
      "swap out paused cells when available memory falls below this; 0: never")                \
    X(lend_hold, "lend-hold", INT, "3600", "SECONDS",                                          \
      "maximum duration of %reitos hold; 0: disable holds")                                    \
    X(lend_gpus, "lend-gpus", BOOL, "false", "",                                               \
      "share GPUs between kernels; each gets a lease at its first CUDA use")                   \
    X(gpu_idle_contexts, "gpu-idle-contexts", INT, "4", "N",                                   \
      "idle kernels on each GPU for whose CUDA contexts memory queries leave room")            \
    X(gpu_exclusive, "gpu-exclusive", BOOL, "false", "",                                       \
      "give each kernel a whole GPU in turn, instead of sharing it by memory")                 \
    X(gpu_checkpoint_timeout, "gpu-checkpoint-timeout", INT, "120", "SECONDS",                 \
      "deadline for a driver checkpoint or restore; 0: do not use checkpoints")                \
    X(gpu_ignore_processes, "gpu-ignore-processes", STR, "", "NAME,...",                       \
      "additional programs whose use of a GPU does not prevent leasing it")                    \
    X(simulated, "simulated-devices", INT, "0", "N",                                           \
      "number of simulated GPUs, for evaluation and tests; labeled SIMULATED")                 \
    X(broker, "broker", STR, "", "SOCKET|none",                                                \
      "the host's broker, which then sets policy and limits (default: detected)")              \
    X(hidden, "allow-hidden", BOOL, "false", "", "serve files whose names start with a dot")   \
    X(symlink_targets, "symlink-targets", STR, "", "DIR,...",                                  \
      "folders outside --root that symbolic links may lead to")                                \
    X(carbon, "carbon", STR, "", "FILE|COUNTRY|GRAMS|URL",                                     \
      "grid carbon intensity: hourly CSV file, country (DEU), g CO2e/kWh (381) or API URL")    \
    X(carbon_token, "carbon-token", STR, "", "TOKEN",                                          \
      "auth-token header for the carbon intensity API")                                        \
    X(price_device, "price-device", REAL, "0", "PRICE", "price per GPU-hour, in any currency") \
    X(price_energy, "price-energy", REAL, "0", "PRICE", "price per kWh, in the same currency") \
    X(pue, "pue", REAL, "1", "FACTOR",                                                         \
      "the facility's power usage effectiveness, which multiplies reported energy")            \
    X(meta, "meta", STR, "", "URL",                                                            \
      "metadata store; etcd://HOST:PORT,... for a cluster (default: a file in --data)")        \
    X(nodes, "nodes", STR, "", "ADDR:PORT", "address to listen on for other cluster nodes")    \
    X(node_key, "node-key", STR, "", "FILE", "key and certificate of this node (PEM)")         \
    X(node_address, "node-address", STR, "", "HOST[:PORT]",                                    \
      "address advertised to other nodes (default: that of --nodes)")                          \
    X(heartbeat_timeout, "heartbeat-timeout", INT, "800", "MS",                                \
      "suspect a node after this long without a heartbeat (800 to 60000)")                     \
    X(migrate_for_gpu, "migrate-for-gpu", BOOL, "true", "",                                    \
      "move a kernel that uses a GPU to a node with a free one before a cell")                 \
    X(copy_files, "copy-files", BOOL, "false", "",                                             \
      "replicate --root between nodes that have no shared file system")                        \
    X(node_transient, "node-transient", BOOL, "false", "",                                     \
      "remove this node from the cluster when it stops; other nodes keep its replicas")        \
    X(node_on_demand, "node-on-demand", BOOL, "false", "",                                     \
      "accept only kernels whose cells request resources that their own node lacks")           \
    X(node_zone, "node-zone", STR, "", "NAME",                                                 \
      "rack or zone of this node; replicas are placed in other zones if possible")             \
    X(copy_rate, "copy-rate", INT, "0", "MB",                                                  \
      "bandwidth limit for incoming replicas, in MB per second; 0: no limit")                  \
    X(log, "log", STR, "text", "text|json", "format of the log on stderr")                     \
    X(log_level, "log-level", STR, "info", "debug|info|warning|error", "minimum level to log")

#define CONF_BROKER_SOCKET "/run/reitos-broker/broker.sock"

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

/* A boolean in the environment, as JupyterHub reads it: true unless empty, "0" or "false". */
int conf_hub_flag(const char *name);
/* Whether `path` is in the home folder, and JupyterHub has disabled configuration from there. */
int conf_user_path_disabled(const char *path);
/* `name` below $XDG_CONFIG_HOME or ~/.config. Heap; NULL without a home, or if it is disabled. */
char *conf_user_path(const char *name);
/* A new object of the environment variables that give another process the options in `c`. */
json_t *conf_to_environment(const struct conf *c);

/* The data folder when none is configured: $XDG_DATA_HOME/reitos or ~/.local/share/reitos.
 * Heap string; ERR_CONFIG when there is no home folder. */
int conf_default_data(char **ret, struct err *e) WARN_UNUSED;

/* The scheduler's policy and its preemption in seconds (0: none), with `interactive` resolved. */
const char *conf_policy(const struct conf *c);
int64_t conf_preempt_s(const struct conf *c);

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
