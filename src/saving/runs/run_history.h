/* What is known about one history. A run consists of one or more: its steps, ranks and children.
 * Each part is filled in by the file of its name, and owns its strings and JSON values. */
#ifndef REITOS_RUNS_RUN_HISTORY_H
#define REITOS_RUNS_RUN_HISTORY_H

#include "history/lineage.h"
#include "runs/run_status.h"

/* From the metadata store (run_catalog.c). Read again for each table. */
struct run_records {
    json_t *lineage;    /* NULL before the first version, or if the record is damaged */
    uint64_t revision;  /* of that record; 0: there is none */
    char *path;         /* of the notebook or run file; may be NULL, relative, or not UTF-8 */
    char *parent;       /* see history/child_runs.h; may be NULL */
    json_t *keys;       /* of its records, other than those of its versions and its lineage */
    bool has_lost_path; /* its file was deleted, or another history has the path now */
};

/* The fields of a version that a table shows. */
struct run_save {
    struct chunk_id body;
    uint64_t version; /* 0: none */
    int64_t time_us;  /* when the state was captured */
    int64_t start_us; /* of its cell; 0 if it has not been read */
    int64_t cell;     /* its execution count; 0 if it has not been read */
    json_t *autosave; /* NULL if it is no savepoint, or has not been read */
    bool is_read, is_damaged, is_script, was_fetched;
};

/* From the chunk store. Kept between tables. */
struct run_saves {
    struct run_save newest;                      /* version of any kind that has state */
    struct run_save first_unsaved, last_unsaved; /* coalesced cells that no cell's save includes */
    struct run_save savepoint;   /* at which it would continue, or the last of a finished run */
    struct run_save mirrored;    /* the latest that is whole in the mirror */
    uint64_t measured_digest;    /* of the versions that the following describe */
    int64_t next_measurement_us; /* monotonic */
    uint64_t bytes;
    bool has_size, needs_mirror, is_incomplete;
};

/* From processes and their files. Found again for each table. */
struct run_state {
    json_t *status;           /* see run_status.h; NULL if there is none, or it is outdated */
    json_t *run_file;         /* the record in it, if that was needed */
    char *kernel;             /* the ID of a kernel that exists; may be NULL */
    const char *name;         /* "running" and so on; static */
    enum run_process process; /* that wrote `status` */
    int64_t active_us;        /* when it last saved or reported */
    int64_t gpus;
    bool is_script, is_batch;
};

struct run_history {
    char *id;
    struct version_ref *versions; /* by number; one with a malformed record is `lost` */
    size_t version_count;
    uint64_t versions_digest;   /* changes with them */
    uint64_t versions_revision; /* records.revision when they were read */
    struct run_records records;
    struct run_saves saves;
    struct run_state state;
    struct run_status_cache status_cache;
};

#endif
