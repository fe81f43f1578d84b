#include "serve_bench/commands/serve_bench_options.h"

#include <string.h>

#include "base/alloc.h"
#include "base/formats/number.h"
#include "base/formats/text.h"

#define SECOND_US INT64_C(1000000)
#define NUMBER_MAX 100000000

const struct cli_option serve_bench_option_table[] = {
    {"sla", 0, "TIME", "latency limit of the whole response, such as 100ms"},
    {"first-token", 0, "TIME", "limit of the time to first token; this or --sla is required"},
    {"percentile", 0, "P", "percentage of requests that must meet the limit (default: 95)"},
    {"price", 0, "[SERVER=]PRICE", "hourly price of a server, in any currency; repeatable"},
    {"demand", 0, "[MODEL=]RATE", "requests per second to find a placement for; repeatable"},
    {"mix", 0, "A:B", "request ratio of models that share a server; repeatable"},
    {"model", 0, "NAME",
     "model of an OpenAI-compatible server (default: its only one); repeatable"},
    {"input", 0, "[MODEL=]FILE", "requests in JSON or JSON Lines (default: generated)"},
    {"identical", 0, NULL, "do not vary the requests, so that the server may cache responses"},
    {"batch", 0, "N", "inferences per request (default: 1)"},
    {"encoding", 0, "auto|json|binary", "tensor encoding of generated requests (default: auto)"},
    {"header", 0, "HEADER", "HTTP header, as 'Name: value'; repeatable"},
    {"arrivals", 0, "poisson|uniform", "spacing of requests (default: poisson)"},
    {"duration", 0, "TIME", "minimum length of one run (default: 10s)"},
    {"precision", 0, "PERCENT", "step at which the search stops (default: 5)"},
    {"max-rate", 0, "RATE", "never offer more requests per second (default: 10000)"},
    {"max-time", 0, "TIME", "limit for the whole measurement (default: 1h)"},
    {"max-in-flight", 0, "N", "limit of unanswered requests (default: 512)"},
    {"timeout", 0, "TIME", "stop after this long without any response (default: 60s)"},
    {"seed", 0, "N", "seed of the arrival times (default: 1)"},
    {"out", 0, "DIR", "write report.json and plots to this folder"},
    CLI_OUTPUT,
    CLI_OPTIONS_END};

static int parse_number(const char *option, const char *text, double least, double most,
                        double *ret, struct err *e)
{
    autofree char *padded = xasprintf("%s%s", *text == '.' ? "0" : "", text);
    if (number_real(padded, NUMBER_MAX, ret) < 0 || *ret < least || *ret > most)
        return err_set(e, ERR_INVALID, "--%s: \"%.40s\" is not a number from %.9g to %.9g", option,
                       text, least, most);
    return 0;
}

static int read_numbers(const struct cli *c, struct serve_bench_options *o, struct err *e)
{
    struct bench *b = &o->bench;
    double batch, in_flight, seed;
    const struct {
        const char *option;
        double fallback, least, most, *value;
        bool whole;
    } numbers[] = {{"percentile", 95, 50, 99.99, &b->sla.percentile, false},
                   {"precision", 5, 0.1, 100, &b->precision, false},
                   {"max-rate", 10000, 0.01, 1e6, &b->max_rate, false},
                   {"batch", 1, 1, 1e6, &batch, true},
                   {"max-in-flight", 512, 1, 1e5, &in_flight, true},
                   {"seed", 1, 0, NUMBER_MAX, &seed, true}};
    for (size_t i = 0; i < COUNTOF(numbers); i++) {
        const char *option = numbers[i].option, *text = cli_value(c, option);
        double *value = numbers[i].value;
        *value = numbers[i].fallback;
        if (text && parse_number(option, text, numbers[i].least, numbers[i].most, value, e) < 0)
            return ERR_INVALID;
        if (numbers[i].whole && *value > (double)(int64_t)*value)
            return err_set(e, ERR_INVALID, "--%s: expected a whole number", option);
    }
    b->precision /= 100;
    b->seed = (uint64_t)seed << 32; /* each run takes the next seed */
    o->workload.batch = cli_given(c, "batch") ? (unsigned)batch : 0;
    o->generator.max_in_flight = (size_t)in_flight;
    return 0;
}

static int read_times(const struct cli *c, struct serve_bench_options *o, struct err *e)
{
    const struct {
        const char *option;
        int64_t fallback_s, most_s, *value_us;
    } times[] = {{"sla", 0, 600, &o->bench.sla.latency_us},
                 {"first-token", 0, 600, &o->bench.sla.first_token_us},
                 {"duration", 10, 86400, &o->bench.duration_us},
                 {"max-time", 3600, 604800, &o->bench.budget_us},
                 {"timeout", 60, 1800, &o->generator.timeout_us}};
    if (!cli_given(c, "sla") && !cli_given(c, "first-token"))
        return err_set(e, ERR_INVALID, "specify the latency limit, such as --sla 100ms");
    for (size_t i = 0; i < COUNTOF(times); i++) {
        const char *text = cli_value(c, times[i].option);
        int64_t *value_us = times[i].value_us;
        *value_us = times[i].fallback_s * SECOND_US;
        if (text && (number_time(text, value_us) < 0 || *value_us <= 0 ||
                     *value_us > times[i].most_s * SECOND_US))
            return err_set(e, ERR_INVALID,
                           "--%s: \"%.40s\" is not a time such as 100ms or 2s, up to %ds",
                           times[i].option, text, (int)times[i].most_s);
    }
    if (o->generator.timeout_us <= o->bench.sla.latency_us)
        return err_set(e, ERR_INVALID, "--timeout must be longer than --sla");
    if (o->generator.timeout_us <= o->bench.sla.first_token_us)
        return err_set(e, ERR_INVALID, "--timeout must be longer than --first-token");
    o->generator.sla = o->bench.sla;
    o->workload.timeout_ms = (int)(o->generator.timeout_us / 1000) + 1;
    return 0;
}

/* Returns the index of `name`, which is appended if it is new; -1 if there is no space. */
static int intern_name(const char **names, unsigned *count, unsigned capacity, const char *name)
{
    for (unsigned i = 0; i < *count; i++)
        if (!strcmp(names[i], name))
            return (int)i;
    if (*count == capacity)
        return -1;
    names[*count] = name;
    return (int)(*count)++;
}

static bool is_valid_text(const char *text)
{
    autojson json_t *string = json_string(text);
    return string && *text && !strpbrk(text, "\r\n\033");
}

static int register_target(struct serve_bench_options *o, struct serve_bench_target *t,
                           const char *operand, struct err *e)
{
    struct bench *b = &o->bench;
    const char *name = o->sticky ? t->sticky.name : t->url.model;
    if (!is_valid_text(operand) || !is_valid_text(name))
        return err_set(e, ERR_INVALID, "a model name must be one line of UTF-8 text");
    int device = intern_name(o->servers, &b->ndevices, SERVING_DEVICES_MAX,
                             o->sticky ? "local" : t->url.server);
    int model = intern_name(b->models, &b->nmodels, SERVING_MODELS_MAX, name);
    if (device < 0 || model < 0)
        return err_set(e, ERR_INVALID, "at most %d servers and %d models can be compared",
                       SERVING_DEVICES_MAX, SERVING_MODELS_MAX);
    if (b->devices[device].batch[model])
        return err_set(e, ERR_INVALID, "%.200s is given twice", operand);
    b->devices[device].name = o->servers[device];
    b->devices[device].batch[model] = o->workload.batch ? o->workload.batch : 1;
    t->device = (unsigned)device;
    t->model = (unsigned)model;
    return 0;
}

/* The last --input that names no model. */
static const char *find_common_input(const struct cli *c)
{
    const char *text, *common = NULL;
    for (int n = 0; (text = cli_nth(c, "input", n)); n++)
        if (!strchr(text, '='))
            common = text;
    return common;
}

/* `model` applies if the URL names none, and may be NULL. */
static int add_target(const struct cli *c, struct serve_bench_options *o, const char *operand,
                      const char *model, struct err *e)
{
    if (o->ntargets == COUNTOF(o->targets))
        return err_set(e, ERR_INVALID, "at most %zu models can be given", COUNTOF(o->targets));
    struct serve_bench_target *t = &o->targets[o->ntargets++];
    int rc = o->sticky ? sticky_parse_target(operand, &t->sticky, e)
                       : model_url_parse(operand, &t->url, e);
    if (rc == 0 && t->url.api != API_KSERVE && model)
        t->url.model = xstrdup(model);
    else if (rc == 0 && t->url.api != API_KSERVE)
        rc = workload_find_model(&o->workload, &t->url, find_common_input(c), e);
    return rc < 0 ? rc : register_target(o, t, operand, e);
}

/* An OpenAI-compatible URL stands for one target for each --model. */
static int read_targets(const struct cli *c, struct serve_bench_options *o, struct err *e)
{
    bool uses_models = false;
    o->sticky = sticky_is_target(c->operands[0]);
    for (int i = 0; i < c->noperands; i++) {
        int rc = add_target(c, o, c->operands[i], cli_nth(c, "model", 0), e);
        bool is_openai = o->targets[o->ntargets - 1].url.api != API_KSERVE;
        for (int n = 1; rc == 0 && is_openai && cli_nth(c, "model", n); n++)
            rc = add_target(c, o, c->operands[i], cli_nth(c, "model", n), e);
        if (rc < 0)
            return rc;
        uses_models |= is_openai;
    }
    if (cli_given(c, "model") && !uses_models)
        return err_set(e, ERR_INVALID, "--model needs a URL such as http://HOST:8000/v1");
    if (cli_given(c, "first-token") && !uses_models)
        return err_set(e, ERR_INVALID, "--first-token needs a URL such as http://HOST:8000/v1");
    return 0;
}

/* Distributes the values of a repeatable option "[NAME=]VALUE". One without a name applies to
 * every name that has none of its own. */
static int read_named_values(const struct cli *c, const char *option, const char *const *names,
                             unsigned count, const char **ret, struct err *e)
{
    const char *text, *common = NULL;
    for (int n = 0; (text = cli_nth(c, option, n)); n++) {
        unsigned i = 0;
        while (i < count && (!text_starts_with(text, names[i]) || text[strlen(names[i])] != '='))
            i++;
        if (i < count)
            ret[i] = text + strlen(names[i]) + 1;
        else if (strchr(text, '='))
            return err_set(e, ERR_INVALID, "--%s: unknown name \"%.*s\"; expected one such as %s",
                           option, (int)strcspn(text, "="), text, names[0]);
        else
            common = text;
    }
    for (unsigned i = 0; i < count; i++)
        ret[i] = ret[i] ? ret[i] : common;
    return 0;
}

static int read_prices_and_demand(const struct cli *c, struct bench *b, const char **servers,
                                  struct err *e)
{
    const char *prices[SERVING_DEVICES_MAX] = {0}, *demand[SERVING_MODELS_MAX] = {0};
    if (read_named_values(c, "price", servers, b->ndevices, prices, e) < 0 ||
        read_named_values(c, "demand", b->models, b->nmodels, demand, e) < 0)
        return ERR_INVALID;
    for (unsigned d = 0; d < b->ndevices && cli_given(c, "price"); d++) {
        if (!prices[d])
            return err_set(e, ERR_INVALID, "--price: %s has no price", servers[d]);
        if (parse_number("price", prices[d], 0.0001, 1e6, &b->devices[d].price, e) < 0)
            return ERR_INVALID;
    }
    for (unsigned m = 0; m < b->nmodels; m++)
        if (demand[m] && parse_number("demand", demand[m], 0, 1e7, &b->demand[m], e) < 0)
            return ERR_INVALID;
    return 0;
}

static int read_mixes(const struct cli *c, struct bench *b, struct err *e)
{
    for (const char *text; (text = cli_nth(c, "mix", (int)b->nmixes)); b->nmixes++) {
        if (b->nmixes == BENCH_MIXES_MAX)
            return err_set(e, ERR_INVALID, "--mix: at most %d can be given", BENCH_MIXES_MAX);
        unsigned m = 0, sharing = 0;
        const char *at = text;
        for (; at && m < b->nmodels; m++) {
            size_t len = strcspn(at, ":");
            autofree char *part = xstrndup(at, len);
            if (parse_number("mix", part, 0, 1e6, &b->mixes[b->nmixes][m], e) < 0)
                return ERR_INVALID;
            sharing += b->mixes[b->nmixes][m] > 0;
            at = at[len] ? at + len + 1 : NULL;
        }
        if (at || m < b->nmodels || sharing < 2)
            return err_set(e, ERR_INVALID,
                           "--mix: \"%.40s\" needs one number for each model, and at least two "
                           "above 0, as in 3:1",
                           text);
    }
    return 0;
}

static int read_http_options(const struct cli *c, struct workload_options *o, struct err *e)
{
    const char *text = cli_value(c, "encoding");
    o->vary = !cli_given(c, "identical");
    if (text && strcmp(text, "auto"))
        o->encoding = strcmp(text, "json") ? ENCODING_BINARY : ENCODING_JSON;
    for (int n = 0; (text = cli_nth(c, "header", n)); n++) {
        if (n == WORKLOAD_HEADERS_MAX)
            return err_set(e, ERR_INVALID, "--header: at most %d can be given",
                           WORKLOAD_HEADERS_MAX);
        size_t name_len = strcspn(text, ": ");
        if (!name_len || text[name_len] != ':' || !is_valid_text(text))
            return err_set(e, ERR_INVALID, "--header: expected one line of the form 'Name: value'");
        o->headers[n] = text;
    }
    return 0;
}

int serve_bench_options_read(const struct cli *c, struct serve_bench_options *ret, struct err *e)
{
    struct bench *b = &ret->bench;
    const char *arrivals = cli_value(c, "arrivals");
    b->arrivals = arrivals && !strcmp(arrivals, "uniform") ? ARRIVALS_UNIFORM : ARRIVALS_POISSON;
    if (!c->noperands)
        return err_set(e, ERR_INVALID,
                       "specify a model URL, such as http://HOST:8000/v2/models/NAME or "
                       "http://HOST:8000/v1/chat/completions");
    if (read_numbers(c, ret, e) < 0 || read_times(c, ret, e) < 0 ||
        read_http_options(c, &ret->workload, e) < 0)
        return ERR_INVALID;
    int rc = read_targets(c, ret, e);
    if (rc < 0)
        return rc;
    if (read_prices_and_demand(c, b, ret->servers, e) < 0 || read_mixes(c, b, e) < 0)
        return ERR_INVALID;
    return read_named_values(c, "input", b->models, b->nmodels, ret->input_paths, e);
}

void serve_bench_options_free(struct serve_bench_options *o)
{
    for (size_t i = 0; i < o->ntargets; i++) {
        model_url_free(&o->targets[i].url);
        free(o->targets[i].sticky.name);
    }
    bench_free(&o->bench);
}
