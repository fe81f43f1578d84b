/* The parsers of the S3 client. The first byte selects one: x (XML), f (a file in ~/.aws), j (the
 * output of a credential_process), c (its command) or u (an s3:// URL). */
#include <stdint.h>
#include <string.h>

#include "base/alloc.h"
#include "base/config/bucket_url.h"
#include "s3/aws_file.h"
#include "s3/credentials.h"
#include "s3/failure.h"
#include "s3/xml.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void walk(struct slice rest)
{
    struct xml_element element;
    while (xml_next(&rest, &element) == 1) {
        autofree char *text = xml_text(&element, "Key");
        if (text && strlen(text) > element.content.len)
            abort();
        walk(element.content);
    }
}

static void as_response(char *text, size_t len)
{
    struct httpc_response r = {.status = 400, .body = {text, len, len + 1, len}};
    enum remedy remedy;
    struct err e;
    struct credentials keys = {.key_id = (char *)"key-id"};
    if (failure_of(&r, NULL, &keys, &remedy, &e) == 0 || strchr(e.msg, '\n'))
        abort();
    struct xml_element root;
    if (strstr(e.msg, keys.key_id) || (xml_result(&r.body, "Key", &root) && xml_is(&root, "Error")))
        abort();
    free(failure_region(&r));
}

static void as_process_output(struct slice bytes)
{
    autocredentials struct credentials keys = {0};
    if (credentials_parse(bytes, &keys, NULL) < 0)
        return;
    if (strpbrk(keys.key_id, "\r\n") || (keys.token && strpbrk(keys.token, "\r\n")))
        abort();
}

static void as_url(const char *text)
{
    autofree char *url = NULL, *again = NULL;
    if (bucket_url_is_mistyped(text) && !strpbrk(text, ":;/"))
        abort();
    if (bucket_url_normalize(text, &url, NULL) < 0)
        return;
    if (bucket_url_normalize(url, &again, NULL) < 0 || strcmp(url, again) != 0)
        abort();
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    if (size-- == 0)
        return 0;
    struct slice bytes = {data + 1, size};
    autofree char *text = memcpy(xcalloc(size + 1, 1), data + 1, size);
    autojson json_t *sections = NULL;
    if (data[0] == 'x') {
        walk(bytes);
        as_response(text, size);
    }
    if (data[0] == 'f' && aws_file_parse(bytes, &sections, NULL) == 0 && !json_is_object(sections))
        abort();
    if (data[0] == 'j')
        as_process_output(bytes);
    if (data[0] == 'c')
        free(credentials_split_command(text));
    if (data[0] == 'u')
        as_url(text);
    return 0;
}
