#include "gate/returning.h"

#include <signal.h>
#include <time.h>

#include "gate/connection.h"

static atomic_bool is_returning;
static atomic_uint waited_ms;

static unsigned now_ms(void)
{
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (unsigned)(now.tv_sec * 1000 + now.tv_nsec / 1000000);
}

/* Returns the previous action. An ignored signal stays ignored. */
static struct sigaction make_fatal(int number)
{
    struct sigaction previous;
    sigaction(number, NULL, &previous);
    if (previous.sa_handler != SIG_IGN)
        sigaction(number, &(struct sigaction){.sa_handler = SIG_DFL}, NULL);
    return previous;
}

static void ignore_status(const char *text)
{
    (void)text;
}

static bool request_silently(enum gate_op op, unsigned value, struct gate_message *reply)
{
    struct sigaction on_interrupt = make_fatal(SIGINT);
    struct sigaction on_termination = make_fatal(SIGTERM);
    value &= ~(unsigned)GATE_GROW_NO_QUEUE; /* the run needs all of its memory back */
    bool connected = connection_request(op, value, ignore_status, reply);
    sigaction(SIGINT, &on_interrupt, NULL);
    sigaction(SIGTERM, &on_termination, NULL);
    return connected;
}

bool returning_request(enum gate_op op, unsigned value, struct gate_message *reply)
{
    unsigned started_ms = now_ms();
    bool connected = is_returning ? request_silently(op, value, reply)
                                  : connection_request(op, value, client_report, reply);
    waited_ms += now_ms() - started_ms;
    return connected;
}

void reitos_gate_set_returning(int on)
{
    is_returning = on;
}

unsigned reitos_gate_waited_ms(void)
{
    return waited_ms;
}
