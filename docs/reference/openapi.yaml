openapi: 3.0.3
info:
  title: REITOS
  version: 0.6.0
  description: >-
    The HTTP API of reitosd: the Jupyter Server API, and REITOS extensions under /reitos/api.
    Errors are JSON objects {message, reason}. Paths are relative to the base URL.
security:
  - token: []
  - cookie: []
components:
  securitySchemes:
    token: {type: apiKey, in: header, name: Authorization, description: "token X or Bearer X"}
    cookie: {type: apiKey, in: cookie, name: username-HOST, description: "with X-XSRFToken on writes"}
  schemas:
    Run:
      type: object
      properties:
        id: {type: string, description: "that of its history; for a command, of its current step"}
        histories: {type: array, items: {type: string}, description: "the IDs of its steps, ranks and children; the routes accept each as the run's"}
        name: {type: string, description: "for display"}
        kind: {type: string, description: "notebook or script"}
        batch: {type: boolean, description: "whether reitos run has run the notebook"}
        path: {type: string, nullable: true, description: "of the script or notebook; of the run file if the script is unknown"}
        notebook: {type: string, nullable: true, description: "a notebook's path below the root folder; only over HTTP"}
        detached: {type: boolean, description: "its file was deleted, or has another history now"}
        run_file: {type: string, nullable: true, description: "a script's run file, or a command's folder"}
        history_file: {type: string, nullable: true, description: "the run file or notebook to which its savepoints belong"}
        kernel: {type: string, nullable: true, description: "the ID of a notebook's kernel"}
        host: {type: string, nullable: true, description: "where it last ran"}
        launcher: {type: string, nullable: true, description: "srun or mpirun, if that has started its `reitos run` as several tasks"}
        state: {type: string, description: "see docs/reference/scripts.md"}
        pausing: {type: boolean, description: "whether it has accepted a request to pause"}
        pause_obstacle: {type: string, nullable: true, description: "why its last request to pause was refused or is delayed"}
        error: {type: string, nullable: true, description: "of a failed run"}
        stall: {type: object, nullable: true, description: "of a running run that makes no progress: {seconds, lagging, stacks}; lagging is a rank or null, and each stack is {rank, lines}"}
        divergence: {type: string, nullable: true, description: "why its loss counts as diverged"}
        position: {type: string, nullable: true, description: "such as epoch=3 step=120"}
        last_line: {type: string, nullable: true, description: "of its output"}
        loss: {type: object, nullable: true, description: "{name, value} at its last savepoint, or at its end once its code has finished; value is a number, or the string nan, inf or -inf"}
        protection: {type: object, nullable: true, description: "its verdict: {state, code}"}
        verification: {type: object, nullable: true, description: "whether the steps that it repeated after continuing match: {state, code, text, steps, stopped}, the worst of its ranks; state is pending, verified, close, differs or not-verified; null unless it has continued"}
        overhead: {type: number, nullable: true, description: "the share of its last attempt's time that REITOS has taken in the program's thread, from 0 to 1"}
        active_at: {type: string, format: date-time, nullable: true, description: "when it last saved or reported"}
        saved_at: {type: string, format: date-time, nullable: true, description: "of its last save, which may be in memory only"}
        durable_at: {type: string, format: date-time, nullable: true, description: "of its last stored save"}
        mirrored_at: {type: string, format: date-time, nullable: true, description: "of its last save that is whole in the mirror"}
        forked_from: {type: object, nullable: true, description: "the savepoint of another run at which it started: {id, name, version, position, loss}"}
        only_in_mirror: {type: boolean, description: "whether it has not run with this data folder, which lacks its last save"}
        ranks: {type: integer, description: "of its current step"}
        gpus: {type: integer, description: "that it uses now"}
        bytes: {type: integer, nullable: true, description: "of all its versions; shared data counts for each history"}
        versions: {type: integer, description: "in all its histories"}
        tags: {type: integer, description: "likewise"}
        savepoint_count: {type: integer, description: "that can be chosen"}
        unfinished: {type: boolean, description: "whether it has a savepoint of unfinished work"}
        damaged: {type: boolean, description: "whether a part of its last save is lost"}
        unsaved_cells: {type: array, items: {type: integer}, nullable: true, description: "the first and last execution count of the finished cells whose shared save is pending or was lost"}
    RunDetails:
      allOf:
        - {$ref: "#/components/schemas/Run"}
        - type: object
          properties:
            savepoints: {type: array, items: {type: object}, description: "oldest first: {version, time, execution, attempt, position, loss, last_line, continued_from, resumable, obstacle, damaged}"}
            attempts: {type: array, items: {type: object}, description: "of a script, oldest first: {started_at, ended_at, state, cause, position, lost_seconds, verification}"}
            attempts_omitted: {type: integer, description: "the number of earlier ones"}
            useful_share: {type: number, nullable: true, description: "of the time since the first attempt started, from 0 to 1"}
            kept: {type: array, items: {type: string}, description: "the paths of its kept files, or of their folders if they are many"}
            notes: {type: array, items: {type: string}, description: "what its latest attempt has left out of its output"}
            lineage: {type: string, description: "the history that has these versions"}
            script: {type: string, nullable: true, description: "that took them"}
            version: {type: integer, nullable: true, description: "the savepoint at which it would continue"}
            command: {type: array, items: {type: string}, nullable: true, description: "that started it"}
            arguments: {type: array, items: {type: string}, description: "the end of the command, which reitos runs continue can replace"}
            masked: {type: boolean, description: "whether asterisks replace a secret in the command"}
            folder: {type: string, nullable: true, description: "in which the command ran"}
            invocation: {type: object, nullable: true, description: "the command in parts: {form, folder, python, options, operands, masked}"}
            cli: {type: array, items: {type: string}, description: "the start of a command line that uses this data folder; only over HTTP"}
    Mirror:
      type: object
      nullable: true
      description: "null if the daemon has no mirror"
      properties:
        folder: {type: string, description: "a path or an s3:// URL"}
        state: {type: string, enum: [current, copying, failing, stalled]}
        reason: {type: string, nullable: true, description: "why it is failing or stalled"}
        notice: {type: string, nullable: true, description: "damage that was found"}
        warning: {type: string, description: "a limitation of the S3 server; absent if there is none"}
        mirrored_until: {type: string, format: date-time, nullable: true, description: "all versions saved before it are mirrored"}
        bytes: {type: integer, description: "size of the packs"}
        packs: {type: integer}
paths:
  /api:
    get:
      summary: "Get the API version (no authentication)"
      security: []
      responses:
        "200": {description: "version"}
  /api/status:
    get:
      summary: "Get server activity"
      responses:
        "200": {description: "started, last_activity, connections, kernels"}
  /api/me:
    get:
      summary: "Get the user's identity and permissions"
      responses:
        "200": {description: "identity, permissions"}
        "400": {description: "malformed permissions"}
    patch:
      summary: "Not supported: the identity comes from the login"
      responses:
        "400": {description: "the identity is read-only"}
  /api/spec.yaml:
    get:
      summary: "Get this document"
      responses:
        "200": {description: "OpenAPI document"}
  /api/shutdown:
    post:
      summary: "Shut down the server and its kernels"
      responses:
        "200": {description: "shutdown started"}
  /api/security/csp-report:
    post:
      summary: "Report a content security policy violation (no authentication)"
      security: []
      responses:
        "204": {description: "logged"}
  /api/kernelspecs:
    get:
      summary: "List kernelspecs"
      responses:
        "200": {description: "default, kernelspecs"}
  /api/kernelspecs/{name}:
    parameters:
      - {name: name, in: path, required: true, schema: {type: string}}
    get:
      summary: "Get a kernelspec"
      responses:
        "200": {description: "kernelspec"}
        "404": {description: "no such kernelspec"}
  /kernelspecs/{name}/{file}:
    parameters:
      - {name: name, in: path, required: true, schema: {type: string}}
      - {name: file, in: path, required: true, schema: {type: string}}
    get:
      summary: "Get a kernelspec resource, such as a logo or kernel.js"
      responses:
        "200": {description: "bytes"}
        "404": {description: "no such file"}
  /api/kernels:
    get:
      summary: "List kernels"
      responses:
        "200": {description: "list of kernels"}
    post:
      summary: "Start a kernel: {name, path, env}"
      responses:
        "201": {description: "kernel"}
        "403": {description: "limit reached"}
        "404": {description: "no such kernelspec"}
  /api/kernels/{id}:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}}
    get:
      summary: "Get a kernel"
      responses:
        "200": {description: "kernel"}
        "404": {description: "no such kernel"}
    delete:
      summary: "Stop a kernel"
      responses:
        "204": {description: "stopped"}
        "404": {description: "no such kernel"}
  /api/kernels/{id}/interrupt:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}}
    post:
      summary: "Interrupt the running cell"
      responses:
        "204": {description: "interrupted"}
  /api/kernels/{id}/restart:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}}
    post:
      summary: "Restart a kernel, keeping its ID"
      responses:
        "200": {description: "kernel"}
  /api/kernels/{id}/channels:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}}
    get:
      summary: "WebSocket for Jupyter messages: subprotocol v1.kernel.websocket.jupyter.org, or the legacy framing if none is requested"
      responses:
        "101": {description: "WebSocket"}
        "404": {description: "no such kernel"}
  /api/sessions:
    get:
      summary: "List sessions"
      responses:
        "200": {description: "list of sessions"}
    post:
      summary: "Open a session: {path, name, type, kernel}"
      responses:
        "201": {description: "session"}
        "400": {description: "path or type missing"}
  /api/sessions/{id}:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}}
    get:
      summary: "Get a session"
      responses:
        "200": {description: "session"}
        "404": {description: "no such session"}
    patch:
      summary: "Rename a session or change its kernel"
      responses:
        "200": {description: "session"}
        "404": {description: "no such session"}
    delete:
      summary: "Delete a session and stop its kernel"
      responses:
        "204": {description: "deleted"}
        "404": {description: "no such session"}
  /api/contents/{path}:
    parameters:
      - {name: path, in: path, required: true, schema: {type: string}}
    get:
      summary: "Get a file, notebook or folder; query: type, format, content, hash"
      responses:
        "200": {description: "contents model"}
        "404": {description: "no such file"}
    put:
      summary: "Save a file; upload large files in parts with the body field chunk"
      responses:
        "200": {description: "replaced"}
        "201": {description: "created"}
    post:
      summary: "Create or copy a file in a folder"
      responses:
        "201": {description: "contents model"}
    patch:
      summary: "Rename a file or folder: {path}"
      responses:
        "200": {description: "contents model"}
        "409": {description: "the target exists"}
    delete:
      summary: "Delete a file or folder"
      responses:
        "204": {description: "deleted"}
        "404": {description: "no such file"}
  /api/contents/{path}/checkpoints:
    parameters:
      - {name: path, in: path, required: true, schema: {type: string}}
    get:
      summary: "List checkpoints"
      responses:
        "200": {description: "list"}
    post:
      summary: "Create a checkpoint"
      responses:
        "201": {description: "checkpoint"}
  /api/contents/{path}/checkpoints/{checkpoint}:
    parameters:
      - {name: path, in: path, required: true, schema: {type: string}}
      - {name: checkpoint, in: path, required: true, schema: {type: string}}
    post:
      summary: "Restore a checkpoint"
      responses:
        "204": {description: "restored"}
    delete:
      summary: "Delete a checkpoint"
      responses:
        "204": {description: "deleted"}
  /api/contents/{path}/trust:
    parameters:
      - {name: path, in: path, required: true, schema: {type: string}}
    post:
      summary: "Trust a notebook"
      responses:
        "201": {description: "trusted"}
        "400": {description: "not a notebook"}
        "404": {description: "no such file"}
  /api/notebooks/{path}:
    parameters:
      - {name: path, in: path, required: true, schema: {type: string}}
    get: &to_contents
      summary: "Legacy alias of /api/contents"
      responses:
        "302": {description: "redirect to /api/contents"}
    put: *to_contents
    post: *to_contents
    patch: *to_contents
    delete: *to_contents
  /api/nbconvert:
    get:
      summary: "List export formats; empty if nbconvert is not installed"
      responses:
        "200": {description: "formats"}
  /nbconvert/{format}/{path}:
    parameters:
      - {name: format, in: path, required: true, schema: {type: string}}
      - {name: path, in: path, required: true, schema: {type: string}}
    get:
      summary: "Export a notebook; ?download=1 sends it as an attachment"
      responses:
        "200": {description: "bytes"}
        "404": {description: "no such file or format"}
  /files/{path}:
    parameters:
      - {name: path, in: path, required: true, schema: {type: string}}
    get:
      summary: "Get a file's content; supports Range and ?download=1"
      responses:
        "200": {description: "bytes"}
        "206": {description: "partial content"}
        "404": {description: "no such file"}
  /proxy/{port}/{path}:
    parameters:
      - {name: port, in: path, required: true, schema: {type: integer}}
      - {name: path, in: path, required: true, schema: {type: string}}
    get:
      summary: "Relay the request or WebSocket to the user's application on a loopback port"
      responses:
        "200": {description: "the application's response, with any status"}
        "403": {description: "the port belongs to another user, or the proxy is disabled"}
        "502": {description: "no HTTP server on the port"}
    put:
      summary: "Relay the request to the user's application on a loopback port"
      responses:
        "200": {description: "the application's response, with any status"}
        "403": {description: "the port belongs to another user, or the proxy is disabled"}
        "502": {description: "no HTTP server on the port"}
    post:
      summary: "Relay the request to the user's application on a loopback port"
      responses:
        "200": {description: "the application's response, with any status"}
        "403": {description: "the port belongs to another user, or the proxy is disabled"}
        "502": {description: "no HTTP server on the port"}
    patch:
      summary: "Relay the request to the user's application on a loopback port"
      responses:
        "200": {description: "the application's response, with any status"}
        "403": {description: "the port belongs to another user, or the proxy is disabled"}
        "502": {description: "no HTTP server on the port"}
    delete:
      summary: "Relay the request to the user's application on a loopback port"
      responses:
        "200": {description: "the application's response, with any status"}
        "403": {description: "the port belongs to another user, or the proxy is disabled"}
        "502": {description: "no HTTP server on the port"}
  /api/config/{section}:
    parameters:
      - {name: section, in: path, required: true, schema: {type: string}}
    get:
      summary: "Get a section of the front-end configuration"
      responses:
        "200": {description: "object"}
    put:
      summary: "Replace a section"
      responses:
        "204": {description: "saved"}
        "400": {description: "malformed"}
    patch:
      summary: "Merge into a section; null deletes"
      responses:
        "200": {description: "object"}
        "400": {description: "malformed"}
  /api/terminals:
    get:
      summary: "List terminals"
      responses:
        "200": {description: "list of terminals"}
    post:
      summary: "Open a terminal: {name, cwd}"
      responses:
        "200": {description: "terminal"}
        "409": {description: "the name is taken"}
  /api/terminals/{name}:
    parameters:
      - {name: name, in: path, required: true, schema: {type: string}}
    get:
      summary: "Get a terminal"
      responses:
        "200": {description: "terminal"}
        "404": {description: "no such terminal"}
    delete:
      summary: "Close a terminal and terminate its processes"
      responses:
        "204": {description: "deleted"}
        "404": {description: "no such terminal"}
  /terminals/websocket/{name}:
    parameters:
      - {name: name, in: path, required: true, schema: {type: string}}
    get:
      summary: "WebSocket: JSON arrays [stdin, text], [set_size, rows, columns], [stdout, text], [disconnect, 1]"
      responses:
        "101": {description: "WebSocket"}
        "404": {description: "no such terminal"}
  /api/events:
    post:
      summary: "Publish an event: {schema_id, version, data}"
      responses:
        "204": {description: "published"}
        "400": {description: "unknown schema"}
  /api/events/subscribe:
    get:
      summary: "WebSocket: one JSON object for each event"
      responses:
        "101": {description: "WebSocket"}
  /metrics:
    get:
      summary: "Get metrics in the Prometheus text format"
      responses:
        "200": {description: "text"}
  /reitos:
    get:
      summary: "Get the dashboard"
      responses:
        "200": {description: "HTML"}
  /reitos/:
    get:
      summary: "Alias of /reitos"
      responses:
        "302": {description: "redirect to /reitos"}
  /reitos/static/{file}:
    parameters:
      - {name: file, in: path, required: true, schema: {type: string}}
    get:
      summary: "Get a script or style sheet of the dashboard (no authentication)"
      security: []
      responses:
        "200": {description: "bytes"}
        "404": {description: "no such file"}
  /reitos/api/kernels:
    get:
      summary: "List the shim's kernel models; state can be asleep, and awake gives the reason why an idle kernel cannot sleep"
      responses:
        "200": {description: "kernels"}
  /reitos/api/kernels/{id}:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}}
    delete:
      summary: "Stop a kernel; the same as DELETE /api/kernels/{id}"
      responses:
        "204": {description: "stopped"}
        "404": {description: "no such kernel"}
  /reitos/api/kernels/{id}/status:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}}
    get:
      summary: "Get a kernel's save status and leases without waking it"
      responses:
        "200": {description: "managed (false, and nothing else, for an unknown kernel); state; keeps_state; input (the running cell's unanswered input(): {msg_id, session, cell_id, prompt, password}, or null); report (the status file of docs/internals/formats.md, or null); versions ({lineage, version, branch, pending, failed}, or null without a connected process); empty_history (true if the notebook is known to have no versions); restorable ({version, saved, cause, cell} of the notebook's last interactive run, while this kernel has no version); leases and tenant (its entries from /reitos/api/devices), gpus and cores (the node's counts), or devices_error"}
  /reitos/api/overview:
    get:
      summary: "List all kernels, and the devices and leases of each reachable node"
      responses:
        "200": {description: "now (Unix seconds); kernels: [{id, notebook, user, state, last_activity, node}]; hosts: [{node, and either error or the fields of /reitos/api/devices with history: [{user, kernel, devices, start, end}]}]. node is null for the node that answers"}
  /reitos/api/admin/{report}:
    parameters:
      - {name: report, in: path, required: true, schema: {type: string, enum: [list, usage, log]}}
    get:
      summary: "Get a report on all users from the broker, as the daemon's Unix user"
      parameters:
        - {name: since, in: query, description: "usage: a date (UTC)", schema: {type: string}}
      responses:
        "200": {description: "omitted: [{host, reason}], and for list: kernels, hosts, users and rules; for usage: usage, by user and host; for log: log"}
        "403": {description: "the user is not an administrator"}
        "404": {description: "unknown report"}
        "503": {description: "there is no broker"}
  /reitos/api/admin:
    post:
      summary: "Make a change as with reitos admin, as the daemon's Unix user"
      requestBody:
        content:
          application/json:
            schema: {type: object, required: [verb], description: "The options of reitos admin are further fields: for, until, from, gpus, idle, host and user as strings; weekly and now as booleans. stop needs the whole ID and its user.", properties: {verb: {type: string, enum: [stop, limit, priority, suspend, resume, reserve, drain, undrain, cancel]}, subject: {type: string, description: "the first operand"}, value: {type: string, description: "the limit or priority"}}}
      responses:
        "200": {description: "added or cancelled: [{id, kind, subject, effect, by, created, until, until_text, text}]; or stopped: the row of the list"}
        "400": {description: "an invalid name, limit or time"}
        "403": {description: "the user is not an administrator"}
        "404": {description: "no such kernel, job or rule"}
        "409": {description: "the reservation does not fit"}
        "503": {description: "there is no broker"}
  /reitos/api/auto-continue:
    get:
      summary: "Get whether crashed cells continue automatically"
      responses:
        "200": {description: "on"}
    post:
      summary: "Store that choice for this user"
      requestBody:
        content:
          application/json:
            schema: {type: object, required: ["on"], properties: {"on": {type: boolean}}}
      responses:
        "200": {description: "on"}
        "400": {description: "on is not a boolean"}
        "409": {description: "--auto-continue keeps it on"}
  /reitos/api/savings:
    get:
      summary: "Report what this node has used and saved"
      parameters:
        - {name: days, in: query, schema: {type: integer, minimum: 1, maximum: 366, default: 7}}
      responses:
        "200": {description: "device_hours, reserved_device_hours, simulated, kwh, co2e_grams (null without --carbon), idle_gpu_watts, saved: {device_hours, kwh, co2e_grams}, all of ended leases; footprint: {kwh, kwh_measured, co2e_grams} of all cells and scripts; savings, as in `reitos usage -o json`, with step_seconds and steps: [{end, released_device_hours, spared_hours}]"}
        "400": {description: "invalid days"}
        "503": {description: "the usage log or the carbon intensity cannot be read"}
  /reitos/api/kernels/{id}/running:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}}
    get:
      summary: "Get the running cell"
      responses:
        "200": {description: "msg_id, session, cell_id"}
        "404": {description: "no cell is running"}
  /reitos/api/kernels/{id}/outputs:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}}
    get:
      summary: "Get the output of each cell's last execution from the journal"
      parameters:
        - {name: from, in: query, description: "next of an earlier answer; by default, the last 8 to 16 MiB of the journal and the running cell", schema: {type: integer}}
        - {name: head, in: query, description: "head of that answer; cells is empty if the journal has not grown", schema: {type: integer}}
        - {name: since_us, in: query, description: "omit cells that finished before this time, in microseconds since the epoch", schema: {type: integer}}
      responses:
        "200": {description: "cells (id, msg_id, outputs, execution_count, done, source_sha256, and previous_sha256 for the source that ran before), next, head, idle (no cell is running or queued), truncated (a cell's output was cut at 64 MiB)"}
        "400": {description: "a parameter is not a whole number"}
        "404": {description: "no such kernel runs on this node"}
  /reitos/api/kernels/{id}/versions:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}}
    get:
      summary: "Query a kernel's versions"
      parameters:
        - {name: what, in: query, schema: {type: string, enum: [log, show, diff, why, history, verify, notebook], default: log}}
        - {name: version, in: query, description: "number, tag, branch or head; append ~N for the Nth ancestor. NOTEBOOK:VERSION, with a path from the root or a lineage ID, is in another history, which the response names as other_lineage", schema: {type: string}}
        - {name: from, in: query, description: "for diff", schema: {type: string}}
        - {name: to, in: query, description: "for diff", schema: {type: string}}
        - {name: name, in: query, description: "for why: the variable", schema: {type: string}}
        - {name: limit, in: query, description: "for log and history", schema: {type: integer, default: 50}}
      responses:
        "200": {description: "log: head, branch, branches, tags, autosaves, timeline, count, versions; show: one version with its variables and the chunk ID of its tree; diff: added, removed, changed, whose variables may have value and before (a short value or a shape); why: the version that last changed the variable, with a text summary in said; history: a version and its ancestors, each with its cell and the variables that it read, wrote, changed, removed or could not save; verify: names, missing; notebook: path, others, copies (lineage and path of notebooks that this one may be a copy of), and perhaps shared (likewise, of the notebook whose kernel it has used, and the time since when). A variable that lists hide has internal. A version may have ename and error_code (of its cell's error; CellPaused after a pause), execution (the same in all versions of a cell with savepoints), and coalesced (true if it has no state of its own) or includes (execution counts of the coalesced cells that it covers), and an automatic savepoint has autosave (resumable, where, obstacle, and perhaps time, counters and output), and superseded unless it is among the last of an unfinished run"}
        "404": {description: "no such version, or nothing saved"}
    post:
      summary: "Query or modify versions. Accepts the GET queries and also: tag, branch (name a version); cells (list versions with their source, cell_id and gap; also returns the lineage, and the number of damaged versions that are left out); sharing (list variables that share objects with names); forget (erase the variable name from all versions, or erase version); flush (return {} once all completed cells are durable, or fail after 20 s)"
      requestBody:
        content:
          application/json:
            schema: {type: object, required: [what], properties: {what: {type: string}, version: {}, from: {}, to: {}, name: {type: string}, names: {type: array}, limit: {type: integer}, sources: {type: boolean, description: "for forget: also blank the source of cells that mention the variable"}, force: {type: boolean, description: "for forget: proceed even if other variables are lost"}}}
      responses:
        "200": {description: "as for GET; tag, branch: next, branches, tags; forget: name, versions, lost, held, mentioned, unreadable, elsewhere, freed, remains"}
        "400": {description: "invalid query or name"}
        "409": {description: "forget: other variables would be lost, or the version is a kernel's current version"}
        "404": {description: "no such version, or nothing saved"}
  /reitos/api/kernels/{id}/replay:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}}
    get:
      summary: "Get the progress of the last replay"
      responses:
        "200": {description: "state (running, done or failed), version, cells, done, seconds (original run time); after a failure also error, source"}
        "404": {description: "no replay, or no such kernel"}
    post:
      summary: "Replay the cells that led to a version, in a kernel without saved state"
      requestBody:
        content:
          application/json:
            schema: {type: object, properties: {version: {description: "number, tag, branch or head; append ~N for the Nth ancestor; default: the kernel's current version, or the newest"}}}
      responses:
        "202": {description: "cells queued; body as for GET"}
        "400": {description: "the version belongs to another kernelspec"}
        "404": {description: "no such kernel or version, or no cells"}
        "409": {description: "the kernel saves its state, or a replay is in progress"}
        "503": {description: "version history is unavailable"}
  /reitos/api/demand:
    get:
      summary: "List the cells that wait for resources that their node lacks"
      responses:
        "200": {description: "an array of kernel, cell (message ID), need, devices, cores, memory (MiB), movable (its kernel has passed the check that a POST starts), job_of_cell (0 unless suspended), kernel_memory (MiB), last_node, and node if another one has them"}
  /reitos/api/kernels/{id}/demand:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}}
    post:
      summary: "Show progress in such a cell and extend its wait, or fail it; ignored if it no longer waits"
      requestBody:
        content:
          application/json:
            schema: {type: object, required: [cell, text], properties: {cell: {type: string}, text: {type: string, maxLength: 2000}, failed: {type: boolean, default: false}, continues: {type: boolean, default: false, description: "lets a cell that has left a job migrate to another"}}}
      responses:
        "200": {description: "an empty object"}
        "400": {description: "cell or text is missing or too long"}
        "404": {description: "no such kernel"}
  /reitos/api/kernels/{id}/move:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}}
    post:
      summary: "Migrate a kernel after its current cell; clients stay connected"
      requestBody:
        content:
          application/json:
            schema: {type: object, properties: {node: {type: string, description: "default: the node with the fewest kernels"}, deadline: {type: integer, default: 60, description: "seconds to wait for a running cell"}}}
      responses:
        "200": {description: "kernel, node"}
        "404": {description: "no such kernel"}
        "503": {description: "the kernel cannot migrate (see message), or the target node is unavailable"}
  /reitos/api/kernels/{id}/take:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}}
    post:
      summary: "Internal, between nodes: resume a migrating kernel whose process has exited"
      requestBody:
        content:
          application/json:
            schema: {type: object, properties: {head: {type: integer, description: "last position of its journal"}}}
      responses:
        "200": {description: "resumed"}
        "404": {description: "the kernel is unknown to this node"}
  /reitos/api/nodes:
    get:
      summary: "List cluster nodes, this one first; empty without --nodes"
      responses:
        "200": {description: "name, address, up, version, zone, reason (fault description), load: kernels, busy, idle (seconds), cores, draining, free (with users: devices in thousandths, cores, MiB, share, device-microseconds), has, down, time, under_replicated (kernels), migrating_to (true for each node that a kernel is leaving for), instructions (of the CPU), metadata_reason (why etcd is unusable), heartbeat_timeout (peers only)"}
  /reitos/api/nodes/{name}:
    parameters:
      - {name: name, in: path, required: true, schema: {type: string}}
    delete:
      summary: "Remove a node that is permanently down; it rejoins if it returns"
      responses:
        "200": {description: "removed (the node's name)"}
        "404": {description: no such node}
        "409": {description: "a majority of the other nodes can still reach it"}
  /reitos/api/nodes/{name}/drain:
    parameters:
      - {name: name, in: path, required: true, schema: {type: string}}
    get:
      summary: "List the kernels that remain on a draining node"
      responses:
        "200": {description: "node, draining, kernels; each kernel has id, path and the reason why it has not migrated"}
        "404": {description: "the node is unknown or down"}
    post:
      summary: "Migrate all kernels off a node and start none there; on: false returns it to service"
      requestBody:
        content:
          application/json:
            schema: {type: object, properties: {"on": {type: boolean, default: true}, persistent: {type: boolean, default: false, description: "also after a restart; cells wait for another node"}}}
      responses:
        "200": {description: "node, draining; GET /reitos/api/nodes reports the remaining kernels"}
        "404": {description: "the node is unknown or down"}
  /reitos/api/nodes/{name}/usage:
    parameters:
      - {name: name, in: path, required: true, schema: {type: string}}
    post:
      summary: "Read the usage log of a node, or of its broker"
      requestBody:
        content:
          application/json:
            schema: {type: object, properties: {from: {type: integer, description: "microseconds since 1970"}, to: {type: integer, description: "exclusive"}, running: {type: boolean, description: "include leases that have not ended"}, footprints: {type: boolean, description: "include what cells and scripts consumed besides leases"}, leases: {type: boolean, description: "false: only that"}, skip: {type: integer, description: "number of lines received so far; omit it to list the days that have entries"}}}
      responses:
        "200": {description: "days, or lines (about 8 MiB at most) and more; unreadable (a count of lines); broker (its socket, or empty); footprints (true)"}
        "400": {description: "invalid time"}
        "404": {description: "the node is unknown or down"}
  /reitos/api/versions:
    get:
      summary: "Query a notebook's versions"
      parameters:
        - {name: notebook, in: query, description: "path relative to the root folder, or absolute", schema: {type: string}}
        - {name: lineage, in: query, description: "lineage ID from an earlier response, instead of notebook", schema: {type: string}}
        - {name: what, in: query, schema: {type: string, enum: [log, show, diff, why, history, verify], default: log}}
        - {name: version, in: query, description: "number, tag, branch or head; append ~N for the Nth ancestor. NOTEBOOK:VERSION, with a path from the root or a lineage ID, is in another history, which the response names as other_lineage", schema: {type: string}}
        - {name: from, in: query, description: "for diff", schema: {type: string}}
        - {name: to, in: query, description: "for diff", schema: {type: string}}
        - {name: name, in: query, description: "for why: the variable", schema: {type: string}}
        - {name: limit, in: query, description: "for log and history", schema: {type: integer, default: 50}}
      responses:
        "200": {description: "log: head, branch, branches, tags, autosaves, timeline, count, versions; show: one version with its variables and the chunk ID of its tree; diff: added, removed, changed, whose variables may have value and before (a short value or a shape); why: the version that last changed the variable, with a text summary in said; history: a version and its ancestors, each with its cell and the variables that it read, wrote, changed, removed or could not save; verify: names, missing. A version may have ename and error_code (of its cell's error; CellPaused after a pause), execution (the same in all versions of a cell with savepoints), and coalesced (true if it has no state of its own) or includes (execution counts of the coalesced cells that it covers), and an automatic savepoint has autosave (resumable, where, obstacle, and perhaps time, counters and output), and superseded unless it is among the last of an unfinished run"}
        "404": {description: "no such version, or nothing saved"}
    post:
      summary: "Query or modify versions. Accepts the GET queries and also: tag, branch (name a version); cells (list versions with their source, cell_id and gap; also returns the lineage, and the number of damaged versions that are left out); sharing (list variables that share objects with names); forget (erase the variable name from all versions, or erase version); flush (return {} once all completed cells are durable, or fail after 20 s)"
      requestBody:
        content:
          application/json:
            schema: {type: object, required: [what], properties: {what: {type: string}, version: {}, from: {}, to: {}, name: {type: string}, names: {type: array}, limit: {type: integer}, sources: {type: boolean, description: "for forget: also blank the source of cells that mention the variable"}, force: {type: boolean, description: "for forget: proceed even if other variables are lost"}}}
      responses:
        "200": {description: "as for GET; tag, branch: next, branches, tags; forget: name, versions, lost, held, mentioned, unreadable, elsewhere, freed, remains"}
        "400": {description: "invalid query or name"}
        "409": {description: "forget: other variables would be lost, or the version is a kernel's current version"}
        "404": {description: "no such version, or nothing saved"}
  /reitos/api/store:
    get:
      summary: "Get the store's disk usage"
      responses:
        "200": {description: "chunks, packs, bytes, stored, plain, damaged, quota"}
        "503": {description: "the store is disabled or unavailable"}
  /reitos/api/store/histories:
    get:
      summary: "List the histories of notebooks by size. This reads the store, so do not poll it"
      responses:
        "200": {description: "stored (bytes of the store); limit (bytes; 0 for none); histories, largest first: [{lineage, path (null without a notebook), notebook (relative to the root folder, or null), status (present, missing, deleted or earlier), versions, tags (counts), last_saved, bytes (shared data counts for each history; null if damaged), in_use}]"}
        "503": {description: "the store is disabled or unavailable"}
  /reitos/api/store/histories/{lineage}:
    delete:
      summary: "Delete all versions of a history, tags included, and collect garbage"
      parameters:
        - {name: lineage, in: path, required: true, schema: {type: string}}
      responses:
        "200": {description: "lineage, versions, freed (bytes), remains (null, or why some space was not freed)"}
        "404": {description: "no such history"}
        "409": {description: "a kernel is using the history"}
        "503": {description: "the store is disabled or unavailable"}
  /reitos/api/runs:
    get:
      summary: "List the runs of notebooks and scripts. Clients may poll it"
      responses:
        "200": {description: "runs (each a Run); now; mirror (null, or {folder, reason}, where reason is null unless it fails); stored (bytes of the store; only over HTTP)"}
        "503": {description: "64 requests about runs are waiting already"}
  /reitos/api/runs/{id}:
    get:
      summary: "Get a run with its savepoints and its command"
      parameters:
        - {name: id, in: path, required: true, schema: {type: string}}
      responses:
        "200":
          description: "the run"
          content:
            application/json:
              schema: {$ref: "#/components/schemas/RunDetails"}
        "404": {description: "no such run"}
        "409": {description: "it waits for cores, and has not started"}
    delete:
      summary: "Delete a script's versions and run files, or only the savepoints of a notebook; also in the mirror"
      parameters:
        - {name: id, in: path, required: true, schema: {type: string}}
        - {name: force, in: query, schema: {type: integer}, description: "1: also if it has tags, or was recently active on another host"}
      responses:
        "200": {description: "id, savepoints and kept_versions (counts), files (the removed run files), freed (bytes; null if the space is freed later)"}
        "404": {description: "no such run"}
        "409": {description: "it runs, has a kernel, needs force, or is a notebook without savepoints"}
  /reitos/api/runs/{id}/pause:
    post:
      summary: "Ask a run to take a savepoint and stop"
      parameters:
        - {name: id, in: path, required: true, schema: {type: string}}
      responses:
        "202": {description: "id, paused (false if the request is still pending after 3 s)"}
        "404": {description: "no such run"}
        "409": {description: "it does not run on this host, or has refused"}
  /reitos/api/notebook-moves:
    post:
      summary: "Report that another server renamed or deleted a notebook or folder, so that its history follows"
      requestBody:
        content:
          application/json:
            schema: {type: object, required: [from, to], properties: {from: {type: string}, to: {description: "the new path, or null after a deletion"}}}
      responses:
        "204": {description: "accepted"}
        "400": {description: "a path is not absolute"}
  /reitos/api/kernels/{id}/notebooks:
    parameters:
      - {name: id, in: path, required: true, schema: {type: string}}
    post:
      summary: "Report that another server connected a second notebook to this kernel, so that its next kernel can say where its variables are"
      requestBody:
        content:
          application/json:
            schema: {type: object, required: [path], properties: {path: {type: string}}}
      responses:
        "204": {description: "accepted"}
        "400": {description: "the path is not absolute"}
        "404": {description: "no such kernel"}
  /reitos/api/store/gc:
    post:
      summary: "Prune old versions and collect garbage"
      requestBody:
        content:
          application/json:
            schema: {type: object, properties: {exact: {type: boolean, description: "erase every unreferenced byte"}}}
      responses:
        "200": {description: "dropped, chunks, bytes, dead_chunks, freed, held, missing, unreadable, stuck"}
        "503": {description: "the store is disabled or unavailable, or garbage collection is already running"}
  /reitos/api/mirror:
    get:
      summary: "Get the status of the mirror"
      responses:
        "200":
          description: "the status"
          content:
            application/json:
              schema: {type: object, properties: {mirror: {$ref: "#/components/schemas/Mirror"}}}
  /reitos/api/mirror/flush:
    post:
      summary: "Wait until all saved versions are mirrored, the attempt fails or stalls, or 60 s have passed"
      responses:
        "200": {description: "as for GET /reitos/api/mirror"}
  /reitos/api/devices:
    get:
      summary: "List devices, leases and waiting requests"
      responses:
        "200": {description: "policy; long_s (las preemption threshold); half_life_s (fair-share); savepoints, max_loss and idle_contexts (the options --lend-savepoints, --lend-max-loss and --gpu-idle-contexts); suspends (runs may be asked to step aside); user_limit and group_limit (empty if unset); allowance: {user, priority, limits: [{name, limit, and with GPU-hours: gpu_hours, gpu_hours_left, resets}]}; administrator (with a broker); fault (GPU discovery error, or empty); devices: [{id, name, memory and used (bytes), busy (percent) and celsius (if known), lost (unresponsive), foreign (processes outside REITOS)}]; cores: [number]; memory (bytes); loans (leases): [{kernel, need (resource request), request (the same for display, or the GPU memory of a cell that shares a GPU without one), state (waits, runs, paused or idle), until (expiry of %reitos hold, or empty), seconds, devices, cores, before (requests ahead in the queue), starts_in (expected seconds, if known), lost_seconds (paused or waiting since the first grant of this cell or job), total_seconds (with a lease or a request since then), offloaded (bytes of an idle process without a lease), suspension (offered, saving, queued or failed, for a run that can step aside)}]; tenants (kernels and jobs with GPU memory): [{kernel, user, devices, memory and offloaded (bytes), state (resident, swapped or paused), running, checkpointable}]"}
        "503": {description: "the shim is starting"}
  /reitos/api/stats:
    get:
      summary: "Get the shim's counters"
      responses:
        "200": {description: "object"}
