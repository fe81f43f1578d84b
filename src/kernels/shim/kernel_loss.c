/* Notices for a kernel that does not save its state. If it is a Python kernel and was meant to, its
 * first cell says why it cannot. After a crash, the next cell says that the variables are gone.
 *
 * A kernel that first reaches the daemon after its start sends `reitos_keeps_state` on IOPub,
 * without content. The shim then adds the feature to its cached `kernel_info_reply`, and does not
 * forward the message. A process that replaces another has the feature even without a connection,
 * so that its own crash leads to another restore.
 *
 * Replayed cells have the session `reitos-replay` and suppress the notice about a crash. Their
 * `msg_id` is `TOKEN_VERSION_N_OF` for cell N of OF, with the suffix `_f` if the cell failed
 * originally.
 *
 * If a Python kernel has no state channel, the shim shows the cause in its first cell. It reads
 * that from `<data>/run/store.problem`, which a daemon without a store writes, or from
 * `began.obstacle` in the kernel's folder.
 */
#include <string.h>
#include <unistd.h>

#include "base/alloc.h"
#include "base/files/store_problem.h"
#include "base/messages.h"
#include "journal/cellrun.h"
#include "shim/kernel_own.h"
#include "wire/notice.h"

struct kernel_loss {
    int ran;           /* this process has run cells */
    bool is_explained; /* a cell has said why nothing is saved, or none needs to */
    char *cause;       /* of a loss that no cell has reported yet; or NULL */
    char *notice;      /* what the daemon adds to that report; or NULL */
    uint64_t reset;    /* position of the journal at the last requested restart */
};

void kernel_notice(struct kernel *k, const char *text)
{
    free(k->loss->notice);
    k->loss->notice = text ? xstrdup(text) : NULL;
}

static void tell(struct kernel *k, const struct jmsg *request)
{
    autofree char *cause = STEAL(k->loss->cause);
    autofree char *advice = k->loss->notice ? xasprintf(" %s", k->loss->notice) : xstrdup("");
    autofree char *text = xasprintf(MSG_VARIABLES_GONE_TEXT, cause, advice);
    json_t *content =
        notice_with_code(MSG_VARIABLES_GONE, notice_content(NOTICE_WARNING, text, NULL));
    content = notice_with_field("why", cause, content);
    content = notice_with_field("advice", advice, content);
    kernel_say(k, JCHAN_IOPUB, "display_data", request, content);
}

/* Not for other languages, nor for a batch run without --resume. */
static bool is_meant_to_save(const struct kernel *k)
{
    const char *language = json_get_str(json_object_get(k->info, "language_info"), "name", "");
    if (strcmp(language, "python") != 0)
        return false;
    return json_get_bool(k->spec, "restart", 0) ||
           json_object_get(json_object_get(k->spec, "env"), "REITOS_STATE_EXPECTED");
}

/* Heap; NULL if saving is disabled, or the kernel is still connecting to the daemon. */
static char *find_obstacle(const struct kernel *k)
{
    char *reason = store_problem_get(k->host->data);
    if (reason)
        return reason;
    autofree char *channel = xasprintf("%s/run/state.sock", k->host->data);
    if (access(channel, F_OK) < 0)
        return NULL;
    reason = kfiles_obstacle(&k->files);
    if (reason)
        return reason;
    autofree char *mark = kfiles_mark(&k->files);
    if (*mark)
        return NULL;
    return xstrdup("its kernelspec does not run `python -m ipykernel_launcher`, either directly "
                   "or through uv or conda");
}

static bool is_visible(const struct jmsg *request)
{
    autojson json_t *content = NULL;
    return jmsg_json(request, JPART_CONTENT, &content, NULL) == 0 &&
           json_get_bool(content, "store_history", 1);
}

static void explain(struct kernel *k, const struct jmsg *request)
{
    if (k->loss->is_explained || !is_meant_to_save(k) || !is_visible(request))
        return;
    k->loss->is_explained = true;
    autofree char *obstacle = find_obstacle(k);
    if (!obstacle)
        return;
    autofree char *text = xasprintf(MSG_CANNOT_SAVE_TEXT, obstacle);
    json_t *content = notice_with_code(MSG_CANNOT_SAVE, notice_content(NOTICE_WARNING, text, NULL));
    content = notice_with_field("why", obstacle, content);
    kernel_say(k, JCHAN_IOPUB, "display_data", request, content);
}

void kernel_loss_ran(struct kernel *k, struct jmsg *m)
{
    const struct jhead *h;
    if (kernel_keeps_state(k) || jmsg_is(m, "status"))
        return; /* what is silent is no cell */
    k->loss->ran = 1;
    struct jmsg *request = execq_running(k->queue);
    explain(k, request);
    if (!k->loss->cause || jmsg_head(request, &h, NULL) < 0)
        return;
    if (strcmp(h->session, CELLRUN_REPLAY_SESSION) != 0) {
        tell(k, request);
    } else { /* whoever asked for it knows */
        free(k->loss->cause);
        k->loss->cause = NULL;
    }
}

void kernel_loss_note(struct kernel *k, const char *cause)
{
    free(k->loss->cause);
    k->loss->cause = xstrdup(cause);
}

void kernel_loss_died(struct kernel *k)
{
    if (k->loss->ran && !k->next.restore)
        kernel_loss_note(k, k->reason);
    k->loss->ran = 0;
}

void kernel_loss_reset(struct kernel *k)
{
    free(k->loss->cause);
    k->loss->cause = NULL;
    k->loss->ran = 0;
    k->loss->is_explained = false;
    k->loss->reset = journal_head(k->journal);
}

void kernel_loss_describe(const struct kernel *k, json_t *model)
{
    json_set_int(model, "reset", (json_int_t)k->loss->reset);
}

void kernel_loss_init(struct kernel *k)
{
    k->loss = xcalloc(1, sizeof *k->loss);
}

void kernel_loss_free(struct kernel *k)
{
    free(k->loss->cause);
    free(k->loss->notice);
    free(k->loss);
}
