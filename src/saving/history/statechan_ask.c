/* Passes a kernel's questions about its history to stateask.c, and sends the answers. */
#include <string.h>

#include "base/alloc.h"
#include "base/io/loop.h"
#include "history/head_own.h"
#include "history/lineage_own.h"
#include "history/statechan_conn.h"
#include "history/witnesses.h"
#include "mirror/mirror.h"

static void on_answer(void *arg, const struct err *e, json_t *answer,
                      const struct stateask_image *image)
{
    struct statejob *j = arg;
    struct conn *c = j->owner;
    struct err bad = {0};
    autofd int text = e ? -1 : statejob_text_file(answer, &bad);
    const char *reason = e ? e->msg : text < 0 ? bad.msg : NULL;
    const char *code = e ? json_get_str(answer, "code", NULL) : NULL;
    const char *name = json_get_str(j->question, "name", "");
    const char *what = json_get_str(j->question, "what", "");
    if (!e && !strcmp(what, "forget"))
        statechan_rewritten(c->sc, json_get_str(answer, "other_lineage", head_lineage(c->head)));
    if (!e && !strcmp(what, "branch") && !json_object_get(answer, "other_lineage") &&
        (uint64_t)json_get_int(json_object_get(answer, "branches"), name, 0) ==
            head_version(c->head))
        head_take_branch(c->head, name);
    statechan_send_state(c,
                         json_pack("{s:s,s:I,s:b,s:s?,s:s?}", "op", "answer", "id",
                                   (json_int_t)j->seq, "ok", !reason, "reason", reason, "code",
                                   code),
                         reason ? -1 : text, image);
    statechan_end_job(c, j);
}

static void on_notebook(void *arg, const struct err *e, const json_t *answer)
{
    struct statejob *j = arg;
    on_answer(j, e, (json_t *)answer, &j->image);
}

static void answer_mirror(void *arg)
{
    struct statejob *j = arg;
    const struct conn *c = j->owner;
    struct store *store = c->sc->conf.store;
    if (json_get_bool(j->question, "flush", 0))
        mirror_flush(store);
    autojson json_t *answer = json_object();
    json_object_update_new(answer, mirror_status(store));
    json_object_update_new(answer, mirror_notebook_status(store, head_lineage(c->head)));
    on_answer(j, NULL, answer, &j->image);
}

static void on_witness(void *arg, const struct err *e, const char *stored)
{
    struct statejob *j = arg;
    const char *held = statechan_find_witness(j->owner, json_get_str(j->question, "name", ""));
    autojson json_t *answer = json_pack("{s:s?}", "text", held ? held : stored);
    on_answer(j, e, answer, &j->image);
}

void statechan_start_ask(struct conn *c, struct statejob *j)
{
    if (!strcmp(json_get_str(j->question, "what", ""), "witness")) {
        witness_get(c->sc->conf.lineages, head_lineage(c->head),
                    json_get_str(j->question, "name", ""), on_witness, j);
        return;
    }
    if (!strcmp(json_get_str(j->question, "what", ""), "mirror")) {
        loop_work(c->sc->conf.loop, NULL, answer_mirror, j);
        return;
    }
    if (!strcmp(json_get_str(j->question, "what", ""), "notebook")) {
        head_describe_notebook(c->head, on_notebook, j);
        return;
    }
    struct stateask_conf conf = {c->sc->conf.loop, c->sc->conf.store, c->sc->conf.lineages,
                                 c->sc->conf.data};
    const char *other = json_get_str(j->question, "lineage", NULL);
    json_set_str(j->question, "beside", c->head->path);
    if (other)
        stateask(&conf, other, 0, NULL, j->question, on_answer, j);
    else
        stateask(&conf, head_lineage(c->head), head_version(c->head), head_branch(c->head),
                 j->question, on_answer, j);
}

void statechan_fail_ask(struct statejob *j)
{
    on_answer(j, &j->e, NULL, &j->image);
}
