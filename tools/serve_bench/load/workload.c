#include "serve_bench/load/workload.h"

#include <string.h>

#include "base/alloc.h"
#include "base/files/fs.h"
#include "base/sys.h"
#include "serve_bench/load/kserve.h"
#include "serve_bench/load/openai.h"
#include "wire/httpc.h"

#define METADATA_MAX ((size_t)1 << 20)
#define ENOUGH_VARIANTS 65536

struct preparation {
    const struct workload_options *options;
    const struct model_url *url;
    json_t *notes;
    struct workload *workload;
};

/* Takes `text`. */
static void add_note(const struct preparation *p, char *text)
{
    json_array_append_new(p->notes,
                          json_sprintf("%s on %s: %s", p->url->model, p->url->server, text));
    free(text);
}

static int fetch_json(const struct workload_options *o, const char *url, json_t **ret,
                      struct err *e)
{
    const struct httpc_request request = {.url = url,
                                          .headers = o->headers,
                                          .timeout_ms = o->timeout_ms,
                                          .max_body = METADATA_MAX,
                                          .direct = 1};
    struct httpc_response r;
    int rc = httpc_call(&request, &r, e);
    if (rc < 0)
        return rc;
    if (r.status != 200)
        rc = body_describe_error(r.status, buf_str(&r.body), r.body.len, e);
    else if (json_parse(buf_str(&r.body), r.body.len, ret, NULL) < 0)
        rc = err_set(e, ERR_PROTOCOL, "the response is not JSON; is this an inference server?");
    buf_free(&r.body);
    return rc < 0 ? err_wrap(e, "%s", url) : 0;
}

static int read_requests(const char *path, json_t **ret, struct err *e)
{
    autobuf struct buf text = BUF_INIT(BODY_MAX);
    int rc = fs_read_path(path, BODY_MAX, &text, e);
    if (rc == 0 && body_split_file(buf_str(&text), text.len, ret, e) < 0)
        return err_wrap(e, "%s", path);
    return rc;
}

static bool should_send_binary(const struct preparation *p)
{
    if (p->options->encoding != ENCODING_AUTO)
        return p->options->encoding == ENCODING_BINARY;
    autofree char *server_url = xasprintf("%s/v2", p->url->base);
    autojson json_t *server = NULL;
    struct err e;
    if (fetch_json(p->options, server_url, &server, &e) < 0)
        return false; /* gateways often route only the model's paths, and JSON always works */
    const json_t *extensions = json_object_get(server, "extensions");
    json_foreach_item(extension, extensions) {
        const char *name = json_string_value(extension);
        if (name && !strcmp(name, "binary_tensor_data"))
            return true;
    }
    return false;
}

/* A user's requests need no metadata, and a gateway may route only the path for inference. */
static int fetch_metadata(const struct preparation *p, bool is_optional, json_t **ret,
                          struct err *e)
{
    autofree char *url = xasprintf("%s/v2/models/%s", p->url->base, p->url->model);
    int rc = p->url->api == API_KSERVE ? fetch_json(p->options, url, ret, e) : 0;
    return rc == ERR_PROTOCOL && is_optional ? 0 : rc;
}

static int generate_body(const struct preparation *p, const json_t *metadata, struct err *e)
{
    const struct workload_options *o = p->options;
    struct body *body = p->workload->bodies;
    struct err cause;
    if (p->url->api != API_KSERVE) {
        add_note(p,
                 xstrdup("the prompt is a short default one; pass typical requests with --input"));
        return openai_build_body(p->url->api, NULL, p->url->model, o->vary, body, e);
    }
    int rc = kserve_synthesize_body(metadata, o->batch ? o->batch : 1, should_send_binary(p),
                                    o->vary, body, &cause);
    if (rc < 0)
        return err_set(e, rc, "cannot generate a request for %s: %s; provide one with --input FILE",
                       p->url->model, cause.msg);
    return 0;
}

static int read_bodies(const struct preparation *p, const json_t *texts, const json_t *metadata,
                       struct err *e)
{
    const struct workload *w = p->workload;
    for (size_t i = 0; i < w->count; i++) {
        const char *text = json_string_value(json_array_get(texts, i));
        struct body *body = &w->bodies[i];
        int rc = p->url->api == API_KSERVE ? kserve_read_body(text, metadata, body, e)
                                           : openai_build_body(p->url->api, text, p->url->model,
                                                               p->options->vary, body, e);
        if (rc == 0 && body->is_batch && body->rows != w->bodies->rows)
            rc = err_set(e, ERR_PARSE, "its batch size is %u, and that of the first is %u",
                         body->rows, w->bodies->rows);
        if (rc < 0)
            return w->count > 1 ? err_wrap(e, "request %zu", i + 1) : rc;
    }
    return 0;
}

static bool have_equal_rows(const struct workload *w)
{
    for (size_t i = 1; i < w->count; i++)
        if (w->bodies[i].rows != w->bodies->rows)
            return false;
    return true;
}

static void choose_batch(const struct preparation *p)
{
    const struct body *body = p->workload->bodies;
    unsigned given = p->options->batch;
    p->workload->batch = given ? given : 1;
    if (body->is_batch)
        p->workload->batch = body->rows;
    if (body->is_batch && given && given != body->rows)
        add_note(p, xasprintf("each request has %u inferences, so --batch %u is ignored",
                              body->rows, given));
    if (body->is_batch || given)
        return;
    if (!have_equal_rows(p->workload))
        add_note(p, xstrdup("a request counts as one inference, because the model declares no "
                            "batch dimension; the requests differ in their number of rows, so if "
                            "rows are inferences, pass their mean as --batch"));
    else if (body->rows > 1)
        add_note(p, xasprintf("a request counts as one inference, because the model declares no "
                              "batch dimension; if its %u rows are inferences, pass --batch %u",
                              body->rows, body->rows));
}

static void check_variety(const struct preparation *p)
{
    const struct workload *w = p->workload;
    unsigned long long variants = 0;
    for (size_t i = 0; i < w->count && variants < ENOUGH_VARIANTS; i++)
        variants += body_count_variants(&w->bodies[i]);
    if (variants < ENOUGH_VARIANTS)
        add_note(p, xasprintf("the load repeats %llu distinct request%s, so a response cache in "
                              "the server would inflate the peak; disable it, or pass more "
                              "requests with --input",
                              variants, variants == 1 ? "" : "s"));
}

int workload_prepare(const struct workload_options *o, const struct model_url *url,
                     const char *input_path, json_t *notes, struct workload *ret, struct err *e)
{
    const struct preparation p = {o, url, notes, ret};
    autojson json_t *texts = NULL;
    autojson json_t *metadata = NULL;
    *ret = (struct workload){0};
    int rc = input_path ? read_requests(input_path, &texts, e) : 0;
    if (rc < 0 || (rc = fetch_metadata(&p, input_path != NULL, &metadata, e)) < 0)
        return rc;
    ret->count = input_path ? json_array_size(texts) : 1;
    ret->bodies = xcalloc(ret->count, sizeof *ret->bodies);
    if (input_path && read_bodies(&p, texts, metadata, e) < 0)
        return err_wrap(e, "%s", input_path);
    if (!input_path && (rc = generate_body(&p, metadata, e)) < 0)
        return rc;
    for (size_t i = 0; i < ret->count; i++)
        if (ret->bodies[i].data.len > ret->largest)
            ret->largest = ret->bodies[i].data.len;
    /* The server may still have the responses to an earlier measurement. */
    ret->number = (uint64_t)sys.wall_us() * ret->count;
    choose_batch(&p);
    check_variety(&p);
    return 0;
}

const struct body *workload_next(struct workload *w)
{
    struct body *body = &w->bodies[w->number % w->count];
    body_vary(body, w->number++ / w->count);
    return body;
}

void workload_free(struct workload *w)
{
    for (size_t i = 0; i < w->count; i++)
        body_free(&w->bodies[i]);
    free(w->bodies);
    *w = (struct workload){0};
}

int workload_find_model(const struct workload_options *o, struct model_url *url,
                        const char *input_path, struct err *e)
{
    autojson json_t *texts = NULL;
    autojson json_t *request = NULL;
    autojson json_t *list = NULL;
    int rc = input_path ? read_requests(input_path, &texts, e) : 0;
    const char *first = json_string_value(json_array_get(texts, 0));
    if (rc < 0 || (first && (rc = json_parse(first, strlen(first), &request, e)) < 0))
        return rc;
    if ((url->model = xstrdup(json_get_str(request, "model", NULL))))
        return 0;
    autofree char *list_url = xasprintf("%s/models", url->base);
    if (fetch_json(o, list_url, &list, e) < 0)
        return err_wrap(e, "cannot list the models, so name one with --model");
    const json_t *models = json_object_get(list, "data");
    const char *name = json_get_str(json_array_get(models, 0), "id", NULL);
    if (!name || json_array_size(models) != 1)
        return err_set(e, ERR_INVALID, "%s lists %zu models; name one with --model", list_url,
                       json_array_size(models));
    url->model = xstrdup(name);
    return 0;
}
