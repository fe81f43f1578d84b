#include "serve_bench/load/openai.h"

#include <string.h>

#include "base/alloc.h"
#include "base/formats/text.h"

#define PROMPT "Write a long story about a lighthouse keeper who finds a message in a bottle."
#define VARIANTS 1000000 /* six digits, which add only a few tokens */

/* ---- requests ---- */

static json_t *make_default_request(enum serving_api api)
{
    if (api == API_OPENAI_EMBEDDINGS)
        return json_pack("{s:s}", "input", PROMPT);
    if (api == API_OPENAI_COMPLETIONS)
        return json_pack("{s:s,s:i}", "prompt", PROMPT, "max_tokens", OPENAI_DEFAULT_TOKENS);
    return json_pack("{s:[{s:s,s:s}],s:i}", "messages", "role", "user", "content", PROMPT,
                     "max_tokens", OPENAI_DEFAULT_TOKENS);
}

char *openai_reasoning_request(void)
{
    autojson json_t *request = make_default_request(API_OPENAI_CHAT);
    json_object_del(request, "max_tokens");
    json_set_int(request, OPENAI_REASONING_LIMIT, OPENAI_DEFAULT_TOKENS);
    return json_text(request);
}

/* Content is text, a list of texts, or a list of parts of which some have text. */
static void prefix_texts(json_t *content, const char *prefix)
{
    size_t count = json_is_array(content) ? json_array_size(content) : 1;
    for (size_t i = 0; i < count; i++) {
        json_t *part = json_is_array(content) ? json_array_get(content, i) : content;
        json_t *text = json_is_object(part) ? json_object_get(part, "text") : part;
        if (!json_is_string(text) || json_number_text(text))
            continue;
        autofree char *joined = xasprintf("%s%s", prefix, json_string_value(text));
        json_string_set(text, joined);
    }
}

/* Earlier messages, such as a system prompt, stay cacheable, as they are in production. */
static char *format_numbered(const json_t *request, const char *key, const char *prefix)
{
    autojson json_t *copy = json_deep_copy(request);
    json_t *content = json_object_get(copy, key);
    if (!strcmp(key, "messages"))
        content = json_object_get(json_array_get(content, json_array_size(content) - 1), "content");
    prefix_texts(content, prefix);
    return json_text(copy);
}

static void ask_for_stream(json_t *request)
{
    if (!json_get_bool(request, "stream", 1))
        return;
    json_set_bool(request, "stream", true);
    if (!json_object_get(request, "stream_options"))
        json_object_set_new(request, "stream_options", json_pack("{s:b}", "include_usage", 1));
}

/* A list of numbers is one prompt of token IDs. */
static unsigned count_prompts(const json_t *prompts)
{
    const json_t *first = json_array_get(prompts, 0);
    return json_is_string(first) || json_is_array(first) ? (unsigned)json_array_size(prompts) : 1;
}

int openai_build_body(enum serving_api api, const char *text, const char *model, bool vary,
                      struct body *ret, struct err *e)
{
    static const char *const keys[] = {[API_OPENAI_CHAT] = "messages",
                                       [API_OPENAI_COMPLETIONS] = "prompt",
                                       [API_OPENAI_EMBEDDINGS] = "input"};
    autojson json_t *request = text ? NULL : make_default_request(api);
    *ret = (struct body){.data = BUF_INIT(BODY_MAX), .is_batch = true};
    if (text && json_parse(text, strlen(text), &request, e) < 0)
        return ERR_PARSE;
    const json_t *prompts = json_object_get(request, keys[api]);
    if (!json_array_size(prompts) && (api == API_OPENAI_CHAT || !json_is_string(prompts)))
        return err_set(e, ERR_PARSE, "a request to this URL needs \"%s\"", keys[api]);
    ret->rows = count_prompts(prompts);
    json_set_str(request, "model", model);
    if (api != API_OPENAI_EMBEDDINGS)
        ask_for_stream(request);
    /* The numbers are where two requests with different ones differ. */
    autofree char *zeros = format_numbered(request, keys[api], vary ? "000000. " : "");
    autofree char *marked = format_numbered(request, keys[api], vary ? "100000. " : "");
    if (buf_puts(&ret->data, zeros) < 0)
        return err_set(e, ERR_TOO_LARGE, "the request would exceed %zu MiB", BODY_MAX >> 20);
    for (size_t i = 0; zeros[i]; i++)
        if (zeros[i] != marked[i] && ret->nfields)
            body_copy_field(ret, i);
        else if (zeros[i] != marked[i])
            body_add_field(ret, i, VARIANTS, FIELD_DECIMAL);
    return 0;
}

/* ---- responses ---- */

static uint32_t read_count(const json_t *usage, const char *key)
{
    int64_t count = json_get_int(usage, key, 0);
    return count > 0 && count <= INT32_MAX ? (uint32_t)count : 0;
}

/* Returns whether the choice has generated text. */
static bool read_choice(struct openai_response *r, const json_t *choice)
{
    const json_t *delta = json_object_get(choice, "delta");
    const char *reason = json_get_str(choice, "finish_reason", "");
    bool has_reasoning =
        *json_get_str(delta, "reasoning_content", "") || *json_get_str(delta, "reasoning", "");
    if (!r->error.code && (!strcmp(reason, "error") || !strcmp(reason, "abort")))
        err_set(&r->error, ERR_PROTOCOL, "the server ended the response with \"%s\"", reason);
    r->has_finish_reason |= *reason != '\0';
    r->shows_reasoning |= has_reasoning;
    if (read_count(choice, "index") > r->last_choice)
        r->last_choice = read_count(choice, "index");
    return has_reasoning || *json_get_str(choice, "text", "") ||
           *json_get_str(delta, "content", "") ||
           json_array_size(json_object_get(delta, "tool_calls"));
}

/* Reads a chunk of a stream or a whole response, and returns whether it has generated text. */
static bool read_object(struct openai_response *r, struct slice text)
{
    autojson json_t *object = NULL;
    bool has_text = false;
    IGNORE_RESULT(json_parse_lenient(text.data, text.len, &object, NULL)); /* NULL fails below */
    const json_t *error = json_object_get(object, "error");
    const json_t *usage = json_object_get(object, "usage");
    const json_t *choices = json_object_get(object, "choices");
    bool is_answer = json_is_array(choices) || json_is_array(json_object_get(object, "data"));
    bool has_failed = !json_is_object(object) || (error && !json_is_null(error)) ||
                      !strcmp(json_get_str(object, "object", ""), "error");
    if (!r->error.code && (has_failed || (!r->is_stream && !is_answer)))
        body_describe_error(200, text.data, text.len, &r->error);
    r->has_no_choices = json_is_array(choices) && !json_array_size(choices);
    /* Servers that do not count send zeros. */
    if (read_count(usage, "prompt_tokens") || read_count(usage, "completion_tokens")) {
        r->has_usage = true;
        r->input_tokens = read_count(usage, "prompt_tokens");
        r->output_tokens = read_count(usage, "completion_tokens");
        r->reasoning_tokens =
            read_count(json_object_get(usage, "completion_tokens_details"), "reasoning_tokens");
    }
    json_foreach_item(choice, choices)
        has_text |= read_choice(r, choice);
    return has_text;
}

static bool has_prefix(struct slice text, const char *prefix)
{
    return text.len >= strlen(prefix) && !memcmp(text.data, prefix, strlen(prefix));
}

static void read_line(struct openai_response *r, struct slice line, int64_t now_us)
{
    if (has_prefix(line, "error:") && !r->error.code) /* a field of llama.cpp's own */
        body_describe_error(200, line.data, line.len, &r->error);
    if (!has_prefix(line, "data:"))
        return;
    struct slice data = text_trim((struct slice){(const char *)line.data + 5, line.len - 5});
    if (has_prefix(data, "[DONE]")) {
        r->is_finished = true;
    } else if (data.len && read_object(r, data)) {
        r->first_us = r->chunks++ ? r->first_us : now_us;
        r->last_us = now_us;
    }
}

void openai_read_events(struct openai_response *r, struct buf *received, int64_t now_us)
{
    static const char *const fields[] = {"data:", "event:", "id:", "retry:", ":"};
    const char *start = buf_str(received), *at = start + strspn(start, "\r\n");
    for (size_t i = 0; i < COUNTOF(fields); i++)
        r->is_stream |= text_starts_with(at, fields[i]);
    const char *last = r->is_stream ? memrchr(start, '\n', received->len) : NULL;
    if (!last)
        return;
    while (at < last)
        read_line(r, text_next_line(&at, last), now_us);
    buf_consume(received, (size_t)(last - start) + 1);
}

static int32_t clamp_us(int64_t us)
{
    return us > INT32_MAX ? INT32_MAX : (int32_t)us;
}

/* The mean number of tokens that one choice has streamed. Hidden reasoning precedes the first. */
static double count_streamed(const struct openai_response *r, uint32_t output)
{
    if (!r->shows_reasoning && r->reasoning_tokens < output)
        output -= r->reasoning_tokens;
    return output / ((double)r->last_choice + 1);
}

int openai_finish(struct openai_response *r, const struct buf *rest, int64_t start_us,
                  struct request_tokens *ret, struct err *e)
{
    struct slice text = {buf_str(rest), rest->len};
    if (r->is_stream)
        read_line(r, text, r->chunks ? r->last_us : start_us);
    else
        read_object(r, text);
    if (r->error.code)
        return err_set(e, r->error.code, "%s", r->error.msg);
    if (r->is_stream && !r->is_finished && !r->has_finish_reason)
        return err_set(e, ERR_PROTOCOL, "the stream ended before the response was complete");
    if (r->is_stream ? !r->chunks && !r->has_finish_reason : r->has_no_choices && !r->has_usage)
        return err_set(e, ERR_PROTOCOL, "the response had no token and no finish reason");
    *ret = (struct request_tokens){.input = r->input_tokens,
                                   .output = r->has_usage ? r->output_tokens : r->chunks,
                                   .is_estimate = !r->has_usage};
    if (r->chunks)
        ret->first_us = clamp_us(r->first_us - start_us);
    double streamed = count_streamed(r, ret->output); /* a chunk may have several tokens */
    if (r->chunks > 1 && streamed >= 2)
        ret->between_us = clamp_us((int64_t)((double)(r->last_us - r->first_us) / (streamed - 1)));
    return 0;
}
