#include "base/sys.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>
#include <time.h>

#include "base/alloc.h"

static int64_t read_clock(clockid_t id)
{
    struct timespec ts;
    clock_gettime(id, &ts);
    return (int64_t)ts.tv_sec * 1000000 + ts.tv_nsec / 1000;
}

static int64_t real_wall(void)
{
    return read_clock(CLOCK_REALTIME);
}

static int64_t real_mono(void)
{
    return read_clock(CLOCK_MONOTONIC);
}

static void real_random(void *out, size_t n)
{
    char *p = out;
    while (n) {
        ssize_t r = getrandom(p, n, 0);
        if (r < 0 && errno == EINTR)
            continue;
        if (r < 0) {
            perror("reitos: getrandom");
            abort();
        }
        p += r;
        n -= (size_t)r;
    }
}

static const char *real_env(const char *name)
{
    return getenv(name);
}

struct sys_ops sys = {real_wall, real_mono, real_random, real_env};

const char *sys_time_iso(int64_t wall_us, char out[SYS_TIME_MAX])
{
    time_t secs = (time_t)(wall_us / 1000000);
    struct tm tm;
    gmtime_r(&secs, &tm);
    char date[24];
    strftime(date, sizeof date, "%Y-%m-%dT%H:%M:%S", &tm);
    snprintf(out, SYS_TIME_MAX, "%s.%06dZ", date, (int)(wall_us % 1000000));
    return out;
}

int64_t sys_time_parse(const char *text)
{
    static const char form[] = "0000-00-00 00:00:00";
    size_t n = strnlen(text, sizeof form - 1);
    struct tm tm = {0};
    double fraction = 0;
    for (size_t i = 0; i < n; i++)
        if (form[i] == '0' ? text[i] < '0' || text[i] > '9'
                           : text[i] != form[i] && !(i == 10 && text[i] == 'T'))
            return -1;
    const char *end = strptime(text, "%Y-%m-%d", &tm);
    int day = tm.tm_mday;
    if (end && *end)
        end = strptime(end + 1, n > 16 ? "%H:%M:%S" : "%H:%M", &tm);
    if (end && *end == '.')
        fraction = strtod(end, (char **)&end);
    if (!end || (*end && strcmp(end, "Z") != 0))
        return -1;
    time_t t = timegm(&tm);
    if (t < 0 || tm.tm_mday != day) /* 30 February is another day */
        return -1;
    return (int64_t)t * 1000000 + (int64_t)(fraction * 1e6 + 0.5);
}

void sys_random_hex(char *out, size_t n)
{
    static const char digits[] = "0123456789abcdef";
    sys.random(out, n); /* spread from the end: no byte is overwritten before it is read */
    for (size_t i = n; i-- > 0;) {
        unsigned char c = (unsigned char)out[i];
        out[2 * i] = digits[c >> 4];
        out[2 * i + 1] = digits[c & 15];
    }
    out[2 * n] = '\0';
}

const char *sys_uuid(char out[SYS_UUID_MAX])
{
    unsigned char b[16];
    sys.random(b, sizeof b);
    b[6] = (unsigned char)((b[6] & 0x0f) | 0x40);
    b[8] = (unsigned char)((b[8] & 0x3f) | 0x80);
    snprintf(out, SYS_UUID_MAX,
             "%02x%02x%02x%02x-%02x%02x-%02x%02x-%02x%02x-%02x%02x%02x%02x%02x%02x", b[0], b[1],
             b[2], b[3], b[4], b[5], b[6], b[7], b[8], b[9], b[10], b[11], b[12], b[13], b[14],
             b[15]);
    return out;
}

void sys_default_env(const char *name, const char *value)
{
    setenv(name, value, 0);
}

void sys_set_env(const char *name, const char *value)
{
    setenv(name, value, 1);
}

void sys_add_to_path(const char *dir)
{
    const char *path = sys.env("PATH");
    autofree char *all = xasprintf(":%s:", path ? path : "/usr/local/bin:/usr/bin:/bin");
    autofree char *own = xasprintf(":%s:", dir);
    autofree char *longer = xasprintf("%s%s", all + 1, dir);
    if (!strstr(all, own))
        setenv("PATH", longer, 1);
}
