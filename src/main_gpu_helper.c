/* reitos-gpu-helper: started by reitos-shim, with its socket as descriptor 3. */
#include <stdio.h>
#include <sys/stat.h>

#include "gpu/checkpoint_helper.h"

#define SHIM_FD 3

int main(void)
{
    struct stat st;
    if (fstat(SHIM_FD, &st) == 0 && S_ISSOCK(st.st_mode))
        return checkpoint_helper_run(SHIM_FD);
    fputs(CHECKPOINT_HELPER " is started by reitos-shim. To test a GPU, run reitos doctor --gpu.\n",
          stderr);
    return 2;
}
