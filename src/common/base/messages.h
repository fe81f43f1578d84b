/* Generated from the folder messages by scripts/lint/messages.py --write. Do not edit.
 * MSG_X is a code, and MSG_X_TEXT its text as a format for printf(). */
#ifndef REITOS_BASE_MESSAGES_H
#define REITOS_BASE_MESSAGES_H

/* clang-format off */
#define INTERNAL_VARIABLES "^(_[0-9]*|___?|_exit_code|__vsc_ipynb_file__|(.*[.])?__warningregistry__|__reitos_running_cell__|__reitos_files__|__reitos_file_contents__|library cache .*)$"

#define MSG_CANNOT_SAVE "cannot-save"
#define MSG_CANNOT_SAVE_TEXT "State cannot be saved: %s. A crash would lose this work; see `reitos doctor`."
#define MSG_CELL_CAN_CONTINUE "cell-can-continue"
#define MSG_CELL_CAN_CONTINUE_TEXT "They are as before this cell, which did not finish. To continue it from %s, run: %s"
#define MSG_CELL_DEFERRED "cell-deferred"
#define MSG_CELL_IN_DOUBT "cell-in-doubt"
#define MSG_CELL_IN_DOUBT_TEXT "This cell was sent to a node that failed, and may have run there. It was not run again. Check its effects, such as written files, before you rerun it."
#define MSG_CELL_KEEPS_CRASHING "cell-keeps-crashing"
#define MSG_CELL_KEEPS_CRASHING_TEXT "The cell keeps crashing, so it was not continued automatically again."
#define MSG_CELL_PAUSED "cell-paused"
#define MSG_DISK_FULL "disk-full"
#define MSG_DISK_FULL_TEXT "The disk is full. Cells still run, but variables and the notebook cannot be saved until you delete some files."
#define MSG_DRY_RUN_BETWEEN_CELLS "dry-run-between-cells"
#define MSG_DRY_RUN_BETWEEN_CELLS_TEXT "No cell would continue from a savepoint. The run would keep %d of its %d cells, and run the others."
#define MSG_EDIT_REFUSED "edit-refused"
#define MSG_EDIT_REFUSED_TEXT "cannot continue with the edited code because %s. To start the cell again instead, set REITOS_CONTINUE=start-again."
#define MSG_EDIT_RESTARTS_CELL "edit-restarts-cell"
#define MSG_EDIT_RESTARTS_CELL_TEXT "cannot continue with the edited code because %s. It starts again."
#define MSG_GPU_BETWEEN_CELLS "gpu-between-cells"
#define MSG_GPU_BLOCKING "gpu-blocking"
#define MSG_GPU_PROCESS "gpu-process"
#define MSG_GPU_WAIT "gpu-wait"
#define MSG_JOB_CELL_UNFINISHED "job-cell-unfinished"
#define MSG_JOB_KEPT "job-kept"
#define MSG_JOB_KEPT_TEXT "The idle GPU %s cannot end, because this kernel cannot migrate: %s. Remove the cause or restart the kernel to release the GPU."
#define MSG_MISSED_OUTPUT "missed-output"
#define MSG_NODE_WAIT "node-wait"
#define MSG_OUTPUT_DISCARDED "output-discarded"
#define MSG_OUTPUT_DISCARDED_TEXT "The disk is full, so output of this cell was discarded."
#define MSG_QUEUE_WAIT "queue-wait"
#define MSG_RESULT_FAILED "result-failed"
#define MSG_RESULT_FAILED_TEXT "Cannot exchange the finished run with the mirror: %s. Copy its files before you give up this machine."
#define MSG_RUN_WITHOUT_ARRAY_INDEX "run-without-array-index"
#define MSG_RUN_WITHOUT_ARRAY_INDEX_TEXT "Task %s starts its own run. To continue the unfinished run that has no array index instead, add -o %s."
#define MSG_SERVER_NOT_STARTED "server-not-started"
#define MSG_SERVER_NOT_STARTED_TEXT "REITOS is not saving this kernel's state: %s\nOptions go in ~/.config/reitos/reitos.ini. Restart the kernel after fixing the cause."
#define MSG_TIME_LIMIT "time-limit"
#define MSG_VARIABLES_GONE "variables-gone"
#define MSG_VARIABLES_GONE_TEXT "The kernel crashed (%s) and was restarted: ALL VARIABLES ARE GONE.%s"
#define MSG_WINDOW_NOT_ATTACHED "window-not-attached"
/* clang-format on */

#endif
