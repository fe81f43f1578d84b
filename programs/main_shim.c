/* reitos-shim: parent of kernels and keeper of their output (docs/internals/formats.md). */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/config/installed.h"
#include "base/formats/json.h"
#include "base/log.h"
#include "shim/shim.h"
#include "shimc/terminal_gate.h"

static const char usage[] =
    "usage: reitos-shim --data DIR [--grace SECONDS] [--journal-limit MIB] [--log text|json]\n"
    "                   [--runtime DIR]\n"
    "Started by reitosd and reitos; not meant to be started by hand.\n";

struct options {
    const char *data, *runtime, *log;
    int grace, journal_limit;
};

static int number(const char *text, long max, int *ret)
{
    char *end;
    long n = strtol(text, &end, 10);
    if (!*text || *end || n < 0 || n > max)
        return -1;
    *ret = (int)n;
    return 0;
}

static int parse(int argc, char **argv, struct options *o)
{
    for (int i = 1; i < argc; i += 2) {
        const char *name = argv[i], *value = argv[i + 1];
        int rc = 0;
        if (!value)
            return -1;
        if (strcmp(name, "--data") == 0)
            o->data = value;
        else if (strcmp(name, "--runtime") == 0)
            o->runtime = value;
        else if (strcmp(name, "--log") == 0)
            o->log = value;
        else if (strcmp(name, "--grace") == 0)
            rc = number(value, 86400, &o->grace);
        else if (strcmp(name, "--journal-limit") == 0)
            rc = number(value, 1 << 20, &o->journal_limit);
        else
            return -1;
        if (rc < 0)
            return -1;
    }
    return o->data && (strcmp(o->log, "text") == 0 || strcmp(o->log, "json") == 0) ? 0 : -1;
}

int main(int argc, char **argv)
{
    struct options o = {.log = "text", .grace = 60, .journal_limit = 1024};
    if (parse(argc, argv, &o) < 0) {
        fputs(usage, stderr);
        return 2;
    }
    log_setup(LOG_INFO, strcmp(o.log, "json") == 0, "reitos-shim");
    alloc_setup();
    json_setup();
    terminal_gate_leave();
    autofree char *data = realpath(o.data, NULL);
    autofree char *zygote = NULL;
    if (installed_find("python/reitos/zygote.py", &zygote, NULL) < 0)
        zygote = xstrdup(""); /* kernels then start without one */
    if (!data) {
        fprintf(stderr, "reitos-shim: %s: no such folder\n", o.data);
        return 2;
    }
    struct shim_conf conf = {.data = data,
                             .runtime = o.runtime ? o.runtime : data,
                             .zygote = zygote,
                             .grace_s = o.grace,
                             .journal_limit = o.journal_limit};
    struct err e = {0};
    int rc = shim_run(&conf, &e);
    if (rc < 0) {
        log_error("cannot start", "reason", e.msg, NULL);
        return err_exit(rc);
    }
    return 0;
}
