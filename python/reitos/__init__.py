"""REITOS: notebooks whose kernels start at once and keep their state."""

# The only source of the version; packaging/README.md says how to change it.
__version__ = "0.6.0"


def savepoint(wait=60.0):
    """Saves a version from inside a running cell, and returns its number.

    Waits up to `wait` seconds for the version to become durable; with 0, returns None at once. Raises
    RuntimeError if the time runs out, if this process saves no state, or outside the main thread.

        for epoch in range(100):
            train(model)
            reitos.savepoint(wait=0)
    """
    from reitos.kernel import current
    if current.keeper is None:
        raise RuntimeError("no state is kept in this process; run `reitos kernelspec protect` and start a new "
                           "kernel, or run `%load_ext reitos`")
    return current.keeper.saver.savepoint(wait)


def load(source, name):
    """Returns a saved variable, with its own copy of the globals that its code reads. No server is needed.

        model = reitos.load("train.ipynb", "model")

    source: a notebook, a script whose run is unfinished, or that run's file. The default is its latest state;
        append `:VERSION` for a number or tag, as in "train.ipynb:12".
    name: a variable, or else a local variable in a savepoint. "train.model" is that of the function train().

    Raises LookupError if the source, version or variable does not exist, and RuntimeError if the variable was
    not saved or cannot be rebuilt here. A RuntimeWarning names anything that differs from the saved state.
    """
    from reitos.loading import load_variable
    return load_variable(source, name)


def lent():
    """What the shim says of the running cell's devices: `devices`, `cores` and, when they are held, `until`."""
    import sys
    shell = "IPython" in sys.modules and sys.modules["IPython"].get_ipython()
    kernel = getattr(shell, "kernel", None)
    parent = kernel.get_parent("shell") if kernel is not None else {}
    return parent.get("metadata", {}).get("reitos", {})


def devices():
    """Returns the resources that the running cell may use, as a dict.

    `devices` lists GPU IDs as in CUDA_VISIBLE_DEVICES, or such as "sim:0" for simulated ones. `cores` lists
    core numbers: those that the cell has leased, which no other lease has, or else all that it can run on.

        %%reitos cpu=2
        train(model, threads=len(reitos.devices()["cores"]))
    """
    import os
    found = lent()
    return {"devices": found.get("devices", []), "cores": found.get("cores") or sorted(os.sched_getaffinity(0))}


def compose(name=None, **request):
    """Attaches devices from the broker's pool to this host, until the block or this process ends.

    Takes the arguments of `reitos.pool.compose`, and returns a `reitos.pool.Composition`.

        with reitos.compose(gpu=2, nvme=1, ttl="2h"):
            train(model)
    """
    from reitos import pool
    return pool.compose(name, **{"bind": True, **request})


def sticky(setup=None, **options):
    """Returns a concurrent.futures.Executor whose workers call `setup()` once and pass its result to each call.

        with reitos.sticky(load_model, workers=2) as ctx:
            labels = list(ctx.map(classify, claims))  # classify(model, claim)

    workers: processes, on this host or in each Dask worker (default 1).
    gpu: GPUs that each worker leases; it yields them to interactive cells (default 0).
    version: a saved version, whose variables are the state, or the argument of `setup`.
    notebook: the path of the notebook that has the version (default: the running one).
    client: a dask.distributed.Client whose workers run the calls.
    retries: how often a call is repeated after its worker dies (default 2).
    timeout, setup_timeout: seconds after which a call or a set-up is killed (default: no limit).
    max_pending: unfinished calls at which submit() blocks (default 1024).
    audit: observe the files that workers read, for map(cache=...) (default True).
    """
    from reitos.contexts import StickyContext
    return StickyContext(setup, **options)


def tune(objective, n_trials=None, **options):
    """Runs an Optuna objective on sticky workers and returns the Optuna study. See docs/tools/tuning.md.

        study = reitos.tune(objective, n_trials=200, spaces={"kernel": ["linear", "rbf"]},
                            workers={"gpu": {"gpu": 1}, "cpu": 4}, storage="study.db")

    n_trials: trials in the whole study, including those of earlier calls.
    timeout, trial_timeout: seconds after which no trial is created, and after which one trial is killed.
    spaces: categorical parameters whose values select a search space.
    workers: a number, or device classes, each with a number or with arguments of sticky() (default 1).
    setup: runs once per worker; the objective is then called as objective(state, trial).
    direction, storage: "minimize" or "maximize", and an SQLite file that makes the study resumable.
    study: an existing Optuna study, for another sampler, pruner or storage.
    scheduler: "asha" or "pbt", or an object of reitos.tuning.schedulers; it pauses trials at trial.report().
    catch, callbacks, gc_after_trial, show_progress_bar: as for Study.optimize().
    policy: "adaptive" (default; the sampler chooses the spaces), "throughput", "shadho" or "unaware".
    take_over: also resume the running trials of other workers and hosts, which must have stopped.
    listen: this host's address, for workers on a Dask cluster.
    """
    import functools

    from reitos.tuning.tune import plan_search
    # Savepoints store this text, and are taken between two iterations. An edit may then change the arguments.
    with plan_search(objective, n_trials, **options) as search:
        is_running = True
        while is_running:
            is_running = search.advance(functools.partial(plan_search, objective, n_trials, **options))
    return search.study


def serve_bench(models, **options):
    """Measures the peak throughput and cost of sticky contexts within a latency SLA.

    See docs/tools/serve-bench.md.

        reitos.serve_bench({"resnet": (context, classify, image)}, sla="100ms", price=0.35)

    Each request calls classify(state, image). The options are those of `reitos serve-bench`.
    """
    from reitos.serving import serve_bench
    return serve_bench(models, **options)


def load_ipython_extension(shell):
    """`%load_ext reitos` saves the state of a kernel that REITOS did not start.

    See docs/guides/another-machine.md.
    """
    from reitos.guest import extension
    extension.load(shell)


def unload_ipython_extension(shell):
    """`%unload_ext reitos` stops saving. What was saved is kept."""
    from reitos.guest import extension
    extension.unload()


def __getattr__(name):
    if name == "pool":  # usable after a plain `import reitos`, although the core does not load it
        import reitos.pool
        return reitos.pool
    raise AttributeError(f"module 'reitos' has no attribute {name!r}")
