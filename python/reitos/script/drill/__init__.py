"""`reitos run --resume --drill` (docs/internals/design.md).

The supervisor passes the attempt's ID in REITOS_DRILL. `reitos run` moves it into REITOS_RUN_ORIGIN, so that
the program's environment, identity and recorded command are those of any other run. All processes get SIGSTOP
before SIGKILL, so that no launcher reacts. The store's process, the shim and the daemon are not among them.
"""
