/* Keeps a file that a call is about to destroy, for changes.c, whose rules of safety apply here
 * too.
 *
 * A file that only an undo may need is kept in the journal's folder, if space allows. A *precious*
 * file must outlast the run, and may be on another file system. It is kept in a hidden folder of
 * the user's, where it stays even if nobody reads the journal. A *result* is a precious file that
 * no attempt will produce again, so no call may destroy it unless it is kept.
 */
#ifndef REITOS_AUDIT_KEEPING_H
#define REITOS_AUDIT_KEEPING_H

#include <stdint.h>
#include <sys/stat.h>

#include "audit/log.h"

#define AUDIT_PATH_MAX 1024 /* less than PATH_MAX, because the caller's stack may be small */
#define KEPT_SUFFIX ".after-savepoint"

/* journal.py and library_guard.py pack this layout. Times are those of files, in nanoseconds. */
struct journal_header {
    int64_t read_bytes, reader_pid;
    int64_t period_ns; /* when the present settings began; a file is copied once in a period */
    int64_t precious_from_ns, precious_until_ns; /* a file that last changed then is precious */
    int64_t results_from_ns; /* a precious file that was modified later is a *result* */
    int64_t copy_bytes_max, precious_copy_bytes_max;
    int32_t keeps_for_undo, has_marks;
    char ignored[512]; /* a folder of ours with its final slash, or empty */
    char working[512]; /* the run's working directory */
};

struct endangered {
    const char *folder; /* the journal's */
    const struct journal_header *header;
    const char *path; /* resolved, and of a regular file */
    const struct stat *status;
    enum audit_kind kind; /* of the call */
};

enum kept { NOT_KEPT, KEPT_BY_LINK, KEPT_BY_COPY, RESULT_NOT_KEPT };

/* Writes the kept name, or "" if the file needs no keeping or cannot be kept. If a link keeps the
 * file from AUDIT_REPLACE, keeping_replace_by_empty() must follow. Both may change errno. */
enum kept keeping_keep(const struct endangered *file, char kept[AUDIT_PATH_MAX]);
/* Gives the path to a new empty file with the same permissions, which the call can truncate. */
void keeping_replace_by_empty(const struct endangered *file);

static inline int64_t audit_nanoseconds(struct timespec t)
{
    return (int64_t)((uint64_t)t.tv_sec * 1000000000 + (uint64_t)t.tv_nsec);
}

#endif
