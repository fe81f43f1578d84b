"""The timers and thresholds of a kernel's policies, in one table.

A test that would wait for one of them, or race with it on a slow machine, changes it in a cell with
Timers.set(). Callers therefore read an entry each time they use it. A new process starts with the defaults.
"""

from __future__ import annotations

from dataclasses import dataclass


@dataclass
class Timers:
    """Names that end in _s are seconds."""

    # The background check (saving/background_check.py), which also repeats failed saves.
    check_delay_s: float = 0.25  # after a cell; REITOS_STATE_LOOK sets it when the kernel starts
    check_delay_max_s: float = 300  # between repeated checks

    # Cells that share a save (saving/coalesce.py).
    large_save_bytes: int = 128 << 20  # such a save starts a cooldown
    cooldown_factor: float = 20  # times its duration, so that large saves take about 5% of the time
    cooldown_max_s: float = 60  # bounds the completed work that a crash can lose
    blocking_factor: float = 10  # overrides that bound, so that cells get 90% of the time
    defer_s: float = 0.25  # idle time after which a deferred save is captured
    slow_save_s: float = 0.08  # a save that is known to take this long is deferred
    save_budget_s: float = 0.25  # any other save yields after this time
    long_cell_s: float = 3  # earlier cells are saved before a cell that is expected to run for this long
    precaution_s: float = 1  # in each cooldown_max_s, for saves before cells whose run time is unknown
    precaution_bytes: int = 1 << 30  # a larger change is not copied before such a cell

    # The reducer of one object (python/reitos_state/enc_obj.c).
    slow_reducer_s: float = 1  # from here on it is called when the kernel is idle, not after each cell
    slow_reducer_max_s: float = 5  # from here on it is not called again, because a request would wait for it

    # A save that does not end (saving/watchdog.py).
    stalled_save_s: float = 30  # on one object, after which its variable is given up
    growing_save_mib: float = 2048  # by which one variable may always grow the process
    given_up_s: float = 60  # until such a variable is tried again
    interrupted_save_s: float = 1  # in which an interrupted save may still finish

    # The savepoint before KeyboardInterrupt (autosave/saving/stopping/interruption.py).
    interrupt_work_min_s: float = 3  # a shorter cell without a savepoint is interrupted at once
    interrupt_wait_s: float = 3  # for the end of the iteration
    interrupt_repeat_s: float = 0.1  # a signal that follows this soon is the same one, which a parent forwards

    # The steps after the savepoint of a pause or of SIGTERM (autosave/saving/stopping/further_steps.py).
    further_steps_s: float = 3  # into which they should fit; one that overruns is cut off after twice as long

    # How long a whole save may have waited when each kind of wait gives up (common/waiting.py).
    busy_thread_s: float = 5  # for libraries' threads to become idle (objects/service_threads.py)
    flush_s: float = 10  # for queued events and callbacks
    batch_s: float = 30  # for a batch that another thread is loading
    savepoint_wait_s: float = 40  # for reducers, after which the savepoint fails; above stalled_save_s

    # Reading a training's data again up to its saved place (common/replays.py).
    replay_max_s: float = 600

    # A script's savepoint that is known to be impossible (autosave/checking/reach/lasting_obstacle.py).
    lasting_obstacle_s: float = 600  # until it is tried again regardless

    # The savepoint before a GPU cell is paused (autosave/saving/stopping/parking.py).
    pause_unsaved_min_s: float = 1  # less work is not worth another cell's wait
    pause_cost_max_s: float = 0.25  # expected, of the save, for which another cell waits
    pause_reach_s: float = 0.25  # from the decision to pause until the next iteration
    pause_finish_s: float = 0.5  # and until the state is captured; the daemon writes it during the pause
    parking_reach_s: float = 2  # from the decision to offload until the next iteration
    parking_finish_s: float = 30  # and until a savepoint that is under way has been captured

    # Between savepoints, from which the user is notified (autosave/saving/timing/long_interval.py).
    long_interval_s: float = 300

    # Whether a run is protected (autosave/checking/protection.py).
    overdue_min_s: float = 4  # without a savepoint, before a notice; most obstacles have passed by then
    rehearsal_after_s: float = 5  # a shorter run is not worth a second import of its libraries

    # A plan (autosave/continuing/setup/notebook_cells.py).
    quick_cell_s: float = 2  # a quicker cell may run again, whatever it does

    # A restore (common/mark.py).
    import_s: float = 120  # without progress, after which an import waits for something that may never come

    def set(self, **values: float) -> None:
        """Raises AttributeError for a name that the table does not have."""
        for name, value in values.items():
            if name not in vars(self):
                raise AttributeError(f"no timer is named {name}")
            setattr(self, name, value)


timers = Timers()
