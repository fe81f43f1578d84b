/* The files of one kernel: <data>/kernels/<id>/ and its sockets below <data>/run/k/.
 * Small blocking calls on a local disk, without fsync: a crash of the machine ends the kernel too.
 * Loop thread only.
 *
 * `<data>/kernels/<id>/` contains `connection.json` (mode 0600), `journal/`, `stderr.log` and
 * `kernel.json` (start request, annotation and `acked`). The connection file has `transport: ipc`,
 * `ip` (a path prefix), ports 1 to 5, `key` and `signature_scheme`. The sockets are
 * `ipc://<data>/run/k/<first 12 characters of id>-N`, where N is 1 for shell, 2 iopub, 3 stdin, 4
 * control and 5 heartbeat. A spare has a different prefix. Processes with the kernel's
 * `REITOS_KERNEL_ID` in their environment are terminated with it.
 */
#ifndef REITOS_KERNEL_KFILES_H
#define REITOS_KERNEL_KFILES_H

#include "base/formats/json.h"

#define KFILES_KEY 64

struct kfiles {
    char *dir;                /* <data>/kernels/<id> */
    char *connection;         /* <dir>/connection.json */
    char *log;                /* <dir>/stderr.log */
    char *journal;            /* <dir>/journal */
    char *ip;                 /* path prefix of the sockets */
    char key[KFILES_KEY + 1]; /* signs messages */
    /* A memory file in which the kernel keeps secrets for its next process, and the path by which
     * it opens it (python/reitos/state/process/vault.py). NULL if it could not be created. */
    char *vault;
    int vault_fd;
};

#define KFILES_VAULT_MAX ((size_t)1 << 20) /* as in vault.py */
struct kfiles_vault_stamp {
    int64_t size, time_ns; /* both 0 while it is empty */
};
struct kfiles_vault_stamp kfiles_vault_stamp(const struct kfiles *f);
int kfiles_vault_read(const struct kfiles *f, struct buf *ret, struct err *e) WARN_UNUSED;
/* Before the kernel's first process. */
int kfiles_vault_write(const struct kfiles *f, const char *text, struct err *e) WARN_UNUSED;

/* Paths and a fresh key; makes the folder (0700). ERR_INVALID when a socket path is too long. */
int kfiles_init(struct kfiles *f, const char *data, const char *id, struct err *e) WARN_UNUSED;
void kfiles_free(struct kfiles *f);
void kfiles_set_ip(struct kfiles *f, const char *ip, const char *key);
/* Creates the folders of its files and sockets, in case the data folder was deleted. */
int kfiles_make_folders(const struct kfiles *f, struct err *e) WARN_UNUSED;
/* Writes connection.json (0600) and removes sockets that an earlier process left. */
int kfiles_connection(const struct kfiles *f, const char *kernel_name, struct err *e) WARN_UNUSED;
/* connection.json of any connection, for a kernel made ahead. */
int kfiles_write_connection(const char *path, const char *ip, const char *key, const char *name,
                            struct err *e) WARN_UNUSED;
/* Files of a spare, which it opens again if it has to begin anew: they stay as long as the kernel
 * that it becomes. Heap strings. */
void kfiles_spare(const char *ip, char **ret_connection, char **ret_log);
void kfiles_remove_sockets(const char *ip); /* and the files of a spare */
/* <dir>/began: the kernel's process maps it and writes into it, ended by NULs: from byte 0 the id
 * of each execute_request before user code of it begins, "-" at first; from byte 256 what a process
 * that restores wants to know of each cell and import (python/reitos/state/common/mark.py). What is
 * there when the process has been killed was true then. Made anew, empty, for each process; the
 * last one's is <dir>/began.old then. The path is heap, NULL when it cannot be made. */
#define KFILES_MARK 256
#define KFILES_MARK_FILE 65536
char *kfiles_mark_new(const struct kfiles *f);
char *kfiles_mark(const struct kfiles *f); /* "" when there is none. Heap. */
/* Why the process cannot save, from python/reitos/launch/package.py. Heap; NULL if it gave none. */
char *kfiles_obstacle(const struct kfiles *f);
/* The execution count of the last cell that may have changed the state; 0 if it is unknown. */
int64_t kfiles_mark_last_cell(const struct kfiles *f);
/* The process has ended and will not be missed: its sockets go, and its log becomes
 * <dir>/stderr.log.old, so that the next process may be one made ahead. */
/* What python/reitos/state/common/mark.py reads: the last cell's number; those of cells that may
 * have changed something, with commas; the last one's, and its source. For the process that comes
 * next.
 */
void kfiles_mark_cells(const struct kfiles *f, int64_t count, const char *numbers, int64_t last,
                       const char *source);
/* <dir>/status (python/reitos/kernel/status_file.py). A new reference; NULL if it is unreadable. */
json_t *kfiles_status(const struct kfiles *f);
void kfiles_rest(const struct kfiles *f);
int kfiles_save(const struct kfiles *f, const json_t *record, struct err *e) WARN_UNUSED;
int kfiles_load(const char *dir, json_t **ret, struct err *e) WARN_UNUSED;
/* The last lines (at most 20, 4 KiB) of the log as text; "" when there are none. Heap. */
char *kfiles_log_tail(const struct kfiles *f);
void kfiles_trim_log(const struct kfiles *f); /* empties a log over 16 MiB */
void kfiles_remove(const struct kfiles *f);   /* folder and sockets */
void kfiles_remove_tree(const char *dir);

#endif
