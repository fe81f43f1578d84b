/* Any response yields a text for the waiting cell, and only its HTTP status can refuse a worker. */
#include <assert.h>
#include <string.h>

#include "cli/provision/hub_client.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    static const int errors[][2] = {{200, ERR_UNAVAILABLE}, {302, ERR_DENIED},
                                    {403, ERR_DENIED},      {404, ERR_NOT_FOUND},
                                    {429, ERR_UNAVAILABLE}, {503, ERR_UNAVAILABLE}};
    for (size_t i = 0; i < sizeof errors / sizeof *errors; i++) {
        struct job_status status = {0};
        struct err e = {0};
        int rc = hub_client_parse(errors[i][0], data, size, &status, &e);
        if (rc < 0)
            assert(rc == errors[i][1] && *e.msg);
        else
            assert(i == 0 && *status.detail && memchr(status.detail, 0, sizeof status.detail));
    }
    return 0;
}
