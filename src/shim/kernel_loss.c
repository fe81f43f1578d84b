/* A kernel that does not keep its state has lost it with its process. The next process must not
 * look as if nothing had happened: the first cell that it runs says so. */
#include <string.h>

#include "base/alloc.h"
#include "journal/cellrun.h"
#include "shim/kernel_own.h"
#include "wire/notice.h"

void kernel_notice(struct kernel *k, const char *text)
{
    free(k->notice);
    k->notice = text ? xstrdup(text) : NULL;
}

static void tell(struct kernel *k, const struct jmsg *request)
{
    autofree char *cause = STEAL(k->lost);
    autofree char *text =
        xasprintf("The kernel crashed (%s) and was restarted: ALL VARIABLES ARE GONE.%s%s", cause,
                  k->notice ? " " : "", k->notice ? k->notice : "");
    kernel_say(k, JCHAN_IOPUB, "display_data", request, notice_content(NOTICE_WARNING, text, NULL));
}

void kernel_loss_ran(struct kernel *k, struct jmsg *m)
{
    const struct jhead *h;
    if (kernel_keeps_state(k) || jmsg_is(m, "status"))
        return; /* what is silent is no cell */
    k->ran = 1;
    struct jmsg *request = execq_running(k->queue);
    if (!k->lost || jmsg_head(request, &h, NULL) < 0)
        return;
    if (strcmp(h->session, CELLRUN_REPLAY_SESSION) != 0) {
        tell(k, request);
    } else { /* whoever asked for it knows */
        free(k->lost);
        k->lost = NULL;
    }
}

void kernel_loss_died(struct kernel *k)
{
    if (k->ran && !k->restore) {
        free(k->lost);
        k->lost = xstrdup(k->reason);
    }
    k->ran = 0;
}

void kernel_loss_reset(struct kernel *k)
{
    free(k->lost);
    k->lost = NULL;
    k->ran = 0;
    k->reset = journal_head(k->journal);
}
