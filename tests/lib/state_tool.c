/* For tests that stand in for the daemon: lays an image into a store, and writes the whole state.
 *     state_tool STORE IMAGE OUT [BASE]     prints the id of the tree; BASE: that of the one before
 */
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

#include "state/tree.h"

static int fail(const struct err *e)
{
    fprintf(stderr, "%s\n", e->msg);
    return 1;
}

int main(int argc, char **argv)
{
    struct err e = {0};
    struct store *s;
    struct state_image *img;
    struct chunk_id id, base;
    struct stat st;
    char text[CHUNK_ID_TEXT];
    if (argc < 4 || (argc > 4 && chunk_id_parse(argv[4], &base) < 0))
        return 2;
    int in = open(argv[2], O_RDONLY), out = open(argv[3], O_RDWR | O_CREAT | O_TRUNC, 0600);
    if (in < 0 || out < 0 || fstat(in, &st) < 0)
        return 2;
    void *p = mmap(NULL, (size_t)st.st_size, PROT_READ, MAP_SHARED, in, 0);
    if (store_open(argv[1], &(struct store_options){0}, &s, &e) < 0 ||
        state_image_open(p, (size_t)st.st_size, &img, &e) < 0)
        return fail(&e);
    struct store_batch *b = store_begin(s);
    if (state_tree_put_streamed(b, img, argc > 4 ? &base : NULL, NULL, NULL, NULL, &id, &e) < 0 ||
        store_sync(b, &e) < 0 || state_tree_map(s, &id, NULL, out, NULL, &e) < 0)
        return fail(&e);
    puts(chunk_id_text(&id, text));
    store_end(b);
    store_close(s);
    return 0;
}
