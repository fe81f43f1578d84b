/* Pages of a state tree that anyone may have written. The input is the text of a page, with
 * references to chunks of every sort; what can be made of it is an image that can be read. */
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/formats/json.h"
#include "state/tree.h"

#define FOLDER_MAX ((uint64_t)64 << 20) /* then another store begins */
#define REFS 6

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static char folder[64];
static struct store *store;
static struct chunk_id refs[REFS];

static void end_store(void)
{
    struct fs_root top;
    store_close(store);
    store = NULL;
    if (fs_root_open("/tmp", &top, NULL) < 0)
        return;
    IGNORE_RESULT(fs_remove_tree(&top, folder + 5, NULL)); /* a leftover in /tmp at worst */
    fs_root_close(&top);
}

/* Bytes, a piece, a list, a node of two pieces, one that is not there, a list of one. */
static int put_refs(struct store_batch *b)
{
    static char piece[STORE_PIECE];
    int r = store_put(b, NULL, 0, "\x80", 1, &refs[0], NULL);
    if (r == 0)
        r = store_put_pieces(b, piece, sizeof piece, &refs[1], NULL);
    struct chunk_id twice[] = {refs[0], refs[0]}, pieces[] = {refs[1], refs[1]};
    if (r == 0)
        r = store_put(b, twice, 2, NULL, 0, &refs[2], NULL);
    if (r == 0)
        r = store_put(b, pieces, 2, NULL, 0, &refs[3], NULL);
    refs[4] = refs[0];
    refs[4].b[1] ^= 1;
    return r < 0 ? r : store_put(b, twice, 1, NULL, 0, &refs[5], NULL);
}

static void begin_store(void)
{
    static int first = 1;
    if (first) {
        json_setup();
        atexit(end_store);
    }
    first = 0;
    snprintf(folder, sizeof folder, "/tmp/reitos-fuzz-XXXXXX");
    if (!mkdtemp(folder) || store_open(folder, &(struct store_options){0}, &store, NULL) < 0)
        abort();
    struct store_batch *b = store_begin(store);
    if (put_refs(b) < 0)
        abort();
    store_end(b);
}

/* As many names as the page seems to have, so that most inputs get past the root. */
static size_t count_names(const uint8_t *data, size_t size)
{
    static const char key[] = "\"name\"";
    size_t n = 0;
    const uint8_t *end = data + size;
    while (size && (data = memmem(data, (size_t)(end - data), key, sizeof key - 1)) != NULL) {
        data += sizeof key - 1;
        n++;
    }
    return n ? n : 1;
}

static void look(int fd)
{
    off_t len = lseek(fd, 0, SEEK_END);
    struct state_image *img;
    char *p = mmap(NULL, (size_t)len, PROT_READ, MAP_SHARED, fd, 0);
    if (p == MAP_FAILED || state_image_open(p, (size_t)len, &img, NULL) < 0)
        abort();
    for (uint32_t i = 0; i < state_image_segs(img); i++)
        if (state_image_seg(img, i)->kind != STATE_SEG_MISSING)
            (void)(state_image_check(img, i, NULL) == 0);
    state_image_close(img);
    munmap(p, (size_t)len);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct store_usage used;
    struct chunk_id id;
    struct state_tree_names names;
    if (!store)
        begin_store();
    char root[96];
    int len = snprintf(root, sizeof root, "{\"format\":1,\"libraries\":[],\"pages\":[%zu]}",
                       count_names(data, size));
    struct store_batch *b = store_begin(store);
    int fd = memfd_create("image", MFD_CLOEXEC);
    if (fd < 0 || store_put(b, refs, REFS, data, size, &id, NULL) < 0 ||
        store_put(b, &id, 1, root, (size_t)len, &id, NULL) < 0)
        abort();
    int listed = state_tree_names(store, &id, &names, NULL);
    int written = state_tree_map(store, &id, NULL, fd, NULL, NULL);
    if (written == 0)
        look(fd);
    if (written == 0 && listed < 0)
        abort();
    if (listed == 0)
        state_tree_names_free(&names);
    close(fd);
    store_end(b);
    store_usage(store, &used);
    if (used.bytes > FOLDER_MAX)
        end_store();
    return 0;
}
