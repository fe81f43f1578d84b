/* Questions about a notebook's versions: what REST, command line and magics have in common.
 *
 * A question is a JSON object with `what`; versions in it are numbers, tags, branches, `head`, each
 * with `~N` behind it for the N-th ancestor. docs/reference/openapi.yaml has the details:
 *   log       {limit}          -> {head, branch, branches, tags, autosaves, timeline, count,
 *                                  versions: [newest first]}
 *   show      {version}        -> one version, with all names
 *   diff      {from, to}       -> {from, to, added, removed, changed: [{name, type, bytes, kind}]}
 *   why       {name, version}  -> the version whose cell changed a name last
 *   history   {version, limit} -> {versions}: it and its ancestors, each with its cell and the
 *                                 names that it read, wrote, changed, removed, left missing
 *   cells                      -> {lineage, versions, damaged}: all that can be read, with the
 *                                 `source` and `cell_id` of their cells; the number of the others
 *   sharing   {version, names} -> {names}: all that share objects with these
 *   verify    {version}        -> {names, missing: [{name, reason}]}: everything is read
 *   whole     {version}        -> {whole}: whether the store or its mirror has all its chunks
 *   checkout  {version, here}  -> {version, same} and an image. `same`: names that a kernel which
 *                                 has the state of version `here` need not take from it
 *   tag, branch {name, version} -> names a version; without a version: takes the name away
 *   autosave  {name, version}  -> the same for `autosaves`, when a kernel's run goes back
 *   flush                      -> {}: over REST, once the cells completed so far are durable
 *   forget    {name, sources, force} or {version} -> erases; see history/forget.h
 *
 * NOTEBOOK:VERSION is in another history (history/version_names.h). A relative path starts in the
 * folder of the file `beside`, or else at the root. If `version` or `to` is in another history, the
 * answer has its ID as `other_lineage`.
 *
 * Loop thread only; the callback runs once, and never inside the call.
 */
#ifndef REITOS_KERNEL_STATEASK_H
#define REITOS_KERNEL_STATEASK_H

#include <uv.h>

#include "base/formats/json.h"
#include "history/lineage.h"
#include "state/tree.h"
#include "store/store.h"

struct stateask_image {       /* the state of a version, as a kernel takes it */
    int fd;                   /* a sealed file; -1: none */
    struct state_files files; /* that large buffers lie in */
};

/* `answer` and `image` are borrowed. After a failure, `answer` is NULL or {code}
 * (history/statecodes.h). */
typedef void (*stateask_cb)(void *arg, const struct err *e, json_t *answer,
                            const struct stateask_image *image);

struct stateask_conf {
    uv_loop_t *loop;
    struct store *store;
    struct lineages *lineages;
    const char *data; /* the data folder; it must outlive the question */
};
/* `at`, `branch`: what `head` means; 0 and NULL without a kernel: then the newest version. */
void stateask(const struct stateask_conf *c, const char *lineage, uint64_t at, const char *branch,
              json_t *question, stateask_cb cb, void *arg);

/* The image of a version. Blocks. Large buffers are only mapped, and not checked. */
int stateask_map(struct store *s, const struct chunk_id *body, struct stateask_image *ret,
                 struct err *e) WARN_UNUSED;
/* Returns a sealed file with all bytes of a version, each checked against its digest. Blocks. */
int stateask_write_image(struct store *s, const struct chunk_id *body, struct err *e) WARN_UNUSED;
void stateask_unmap(struct stateask_image *i); /* closes the files; zeroed ones have none */

#endif
