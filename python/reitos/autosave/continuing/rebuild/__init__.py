"""Continues a run by *rebuilding*: its set-up runs again, and the savepoint is loaded into the fresh objects.

*Restoring* (continuation.py) makes every object from the savepoint, in an empty process. It fails if one object
cannot be saved or loaded. Rebuilding lets the program make its own threads, workers, communicators and compiled
graphs, as it does before it loads a hand-written checkpoint. Both ways read the same savepoints.

While the run goes on, saving/gaps notices that its savepoints cannot be restored. They then record each
unsaveable object as a *gap* (state/objects/gaps.py). To continue, attempt.py takes the steps below. The files
that read, pair and load objects are in autosave/walk.

1. graph.py reads the savepoint as a graph of *nodes*, which only describe objects.
2. The program runs from its first line, and following/ follows it to the savepoint's loops.
3. At such a loop, pairing.py walks the nodes and the live objects from the same variables, and pairs them by
   path and type. pairs.py, arrays.py and protocols.py have the rule for each kind of object. If the set-up has
   not made all that is needed yet, the program runs on to the next loop.
4. loading.py writes the saved contents into the paired objects, and builds those that the loop had created.
   process.py does the same for what lies outside the variables, and saving/workers for worker processes.
5. frames.py writes the running frames. If the savepoint lies deeper, following/copies.py re-enters the rest.
6. The files return to the savepoint, and the witness checks the repeated steps.

The *floor* is the last resort of a training. floor_route.py and floor.py replace the rules of steps 2 to 4.

Nothing changes before step 4. After any failure, a script replaces its process and takes the next way
(script/recovery/fallback.py). A notebook first runs earlier cells, and cannot replace its process: see
notebook.py, notebook_gaps.py and notebook_way.py.

A savepoint with gaps is not rehearsed, so its run does not step aside. One command runs the set-up for only one
savepoint. An error of a child or a device, an ImportError, and any OSError but EBADF do not count against a
way.
"""
