/* Copies to the mirror the chunks that versions reach, and tracks which packs they depend on.
 *
 * The walk remembers each chunk that it has placed, so a new version costs only its new chunks.
 * Forgetting them with copier_reset() and walking again is the mark phase of garbage collection.
 * ERR_CONFLICT: a chunk moved or vanished meanwhile; reset and try again. After any other error,
 * reset as well. The mirror's thread only.
 */
#ifndef REITOS_MIRROR_COPIER_H
#define REITOS_MIRROR_COPIER_H

#include "mirror/source.h"

struct copier;
/* A `dry` copier writes nothing. */
struct copier *copier_new(struct source *s, bool dry);
void copier_free(struct copier *c); /* NULL-safe */
void copier_reset(struct copier *c);
/* Starts a pass over the roots, in which missing chunks are looked for again. */
void copier_begin(struct copier *c);
/* Returns 1 if every chunk below `root` exists, otherwise 0. Copies those that do. */
int copier_root(struct copier *c, const struct chunk_id *root, struct err *e) WARN_UNUSED;
/* Makes all of them durable. */
int copier_flush(struct copier *c, struct err *e) WARN_UNUSED;

enum compaction {
    COMPACT_SMALL,  /* merge small packs if there are many */
    COMPACT_SPARSE, /* also rewrite packs that are damaged or more than half garbage */
    COMPACT_EXACT,  /* also rewrite packs with any garbage */
};
/* Moves the needed chunks out of such packs. The last two need a pass since copier_reset(). */
int copier_compact(struct copier *c, enum compaction how, struct err *e) WARN_UNUSED;
bool copier_needs(const struct copier *c, uint32_t pack);

#endif
