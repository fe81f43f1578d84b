/* Stores text files in a chunk store, using only libreitos-store.
 *
 *     cc store.c $(pkg-config --cflags --libs reitos-store) -o keep
 *     ./keep FOLDER put FILE     prints the chunk ID
 *     ./keep FOLDER get ID       prints the content
 */
#include <stdio.h>
#include <string.h>

#include <store/store.h>

static int put(struct store *s, const char *path, struct err *e)
{
    static char text[1 << 20];
    char name[CHUNK_ID_TEXT];
    struct chunk_id id;
    FILE *f = fopen(path, "r");
    if (!f)
        return err_set(e, ERR_NOT_FOUND, "%s", path);
    size_t len = fread(text, 1, sizeof text, f);
    fclose(f);

    struct store_batch *b = store_begin(s);
    int r = store_put(b, NULL, 0, text, len, &id, e);
    if (r == 0)
        r = store_sync(b, e); /* durable from here on */
    if (r == 0)
        puts(chunk_id_text(&id, name));
    store_end(b);
    return r;
}

static int get(struct store *s, const char *name, struct err *e)
{
    struct chunk_id id;
    struct chunk c;
    int r = chunk_id_parse(name, &id);
    if (r < 0)
        return err_set(e, r, "%s is no name of a chunk", name);
    r = store_get(s, &id, &c, e);
    if (r < 0)
        return r;
    fwrite(c.data, 1, c.len, stdout);
    chunk_free(&c);
    return 0;
}

int main(int argc, char **argv)
{
    struct store *s;
    struct err e = {0};
    if (argc != 4 || (strcmp(argv[2], "put") != 0 && strcmp(argv[2], "get") != 0)) {
        fprintf(stderr, "usage: %s FOLDER put FILE | FOLDER get ID\n", argv[0]);
        return 2;
    }
    struct store_options o = {.read_only = strcmp(argv[2], "get") == 0};
    int r = store_open(argv[1], &o, &s, &e);
    if (r == 0) {
        r = o.read_only ? get(s, argv[3], &e) : put(s, argv[3], &e);
        store_close(s);
    }
    if (r < 0)
        fprintf(stderr, "%s\n", e.msg);
    return err_exit(r);
}
