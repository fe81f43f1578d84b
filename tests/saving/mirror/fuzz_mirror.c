/* The files of a mirror with any bytes in them. The first byte selects a file name, a pack, a
 * manifest, or two bodies of manifests that get valid headers and are then merged. */
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/bytes.h"
#include "base/crypto.h"
#include "mirror/folder.h"
#include "mirror/merge.h"
#include "mirror/mpack.h"
#include "mirror/rollback.h"

#define PACK_HEADER 24

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void as_pack(char *bytes, size_t size)
{
    struct mpack p;
    size_t len = size >= PACK_HEADER ? (size_t)get_le32(bytes + 12) * INDEX_ENTRY : SIZE_MAX;
    if (size >= PACK_HEADER && len <= size - PACK_HEADER) {
        static const char magic[] = {'R', 'M', 'I', 'P'};
        memcpy(bytes, magic, sizeof magic);
        put_le32(bytes + 16, crc32c(0, bytes + PACK_HEADER, len));
        put_le32(bytes + 4, crc32c(0, bytes + 8, PACK_HEADER - 8));
    }
    autofd int fd = memfd_create("pack", MFD_CLOEXEC);
    if (fd < 0 || write(fd, bytes, size) != (ssize_t)size)
        abort();
    if (mpack_read(fd, &p, NULL) < 0)
        return;
    for (size_t i = 0; i < p.n; i++)
        if (p.entries[i].offset + p.entries[i].stored > size)
            abort();
    free(p.entries);
}

static json_t *parse_body(const char *body, size_t len)
{
    autobuf struct buf file = BUF_INIT(BUF_DEFAULT_MAX);
    json_t *manifest;
    buf_add(&file, "reitos-mirror 1 %zu %08x\n", len, crc32c(0, body, len));
    if (buf_append(&file, body, len) < 0 ||
        manifest_parse(file.data, file.len, &manifest, NULL) < 0)
        return NULL;
    return manifest;
}

static bool is_whole(void *arg, const struct chunk_id *root)
{
    (void)arg;
    return root->b[1] % 2;
}

/* Whatever is merged, other machines must be able to read the result. */
static void as_bodies(const char *text, size_t size)
{
    const char *newline = memchr(text, '\n', size);
    size_t len = newline ? (size_t)(newline - text) : size, fallbacks;
    autojson json_t *theirs = parse_body(text, len);
    autojson json_t *ours = newline ? parse_body(newline, size - len) : manifest_new();
    if (!theirs || !ours)
        return;
    autojson json_t *live = json_pack("{s:b}", "k", 1);
    struct merge_context context = {"000000000001", 1000, live, true, is_whole, NULL};
    autojson json_t *merged = merge_manifests(ours, theirs, &context, &fallbacks), *again = NULL;
    autobuf struct buf file = BUF_INIT(MANIFEST_MAX);
    if (manifest_write(merged, &file, NULL) < 0 ||
        manifest_parse(file.data, file.len, &again, NULL) < 0)
        abort();
    autojson json_t *empty = manifest_new();
    rollback_notebooks(json_object_get(theirs, "records"), ours, empty, &context);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct file f;
    json_t *manifest;
    if (size-- == 0)
        return 0;
    autofree char *bytes = memcpy(xcalloc(size + 1, 1), data + 1, size);
    if (data[0] == 'n' && file_parse(bytes, &f) && strcmp(f.name, bytes) != 0)
        abort();
    if (data[0] == 'p')
        as_pack(bytes, size);
    if (data[0] == 'm' && manifest_parse((const char *)data + 1, size, &manifest, NULL) == 0)
        json_decref(manifest);
    if (data[0] == 'b')
        as_bodies(bytes, size);
    return 0;
}
