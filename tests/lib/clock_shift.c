/* LD_PRELOAD: the wall clock is as many seconds later as stands in the file $CLOCK_SHIFT, which may
 * change. Other clocks go as always, unless $CLOCK_SHIFT_ALL is set. */
#include <fcntl.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *ts)
{
    const char *path = getenv("CLOCK_SHIFT");
    char text[32] = "";
    int shifted = clock == CLOCK_REALTIME || getenv("CLOCK_SHIFT_ALL");
    int fd = shifted && path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    int rc = (int)syscall(SYS_clock_gettime, clock, ts);
    if (fd < 0)
        return rc;
    if (read(fd, text, sizeof text - 1) > 0)
        ts->tv_sec += atol(text);
    close(fd);
    return rc;
}
