"""A library whose objects have daemon threads, for test_surroundings.py."""

import collections
import contextlib
import os
import queue
import sqlite3
import sys
import threading
import time

current = None


class Sender:
    """Its thread runs the named method, which moves rows to `sent`."""

    def __init__(self, method, keeps_thread=True):
        self.stop = threading.Event()
        self.changed = threading.Condition()
        self.rows = queue.Queue()
        self.sent = []
        thread = threading.Thread(target=getattr(self, method), daemon=True, name=method)
        self.thread = thread if keeps_thread else None
        thread.start()

    def log(self, row):
        with self.changed:
            self.rows.put(row)
            self.changed.notify()

    def finish(self):
        self.rows.join()
        return self.sent

    def send(self, row):
        self.sent.append(row)
        self.rows.task_done()

    def flush(self):
        while not self.rows.empty():
            self.send(self.rows.get())

    def on_event(self):
        while not self.stop.wait(0.01):
            self.flush()

    def on_queue(self):
        rows = self.rows
        while True:
            self.send(rows.get())

    def on_condition(self):
        while True:
            with self.changed:
                while self.rows.empty():
                    self.changed.wait()
            self.flush()

    def on_notification(self):
        while True:
            with self.changed:
                self.changed.wait()
            self.flush()

    def after_sleep(self):
        while True:
            self.flush()
            time.sleep(1)

    def polling(self):
        while True:
            time.sleep(0.001)
            self.flush()

    # Starting these again would give other results.

    def counting(self):
        count = 0
        while True:
            row = self.rows.get()
            count += 1
            self.send((count, row))

    def resetting(self):
        self.sent = []
        while True:
            self.send(self.rows.get())

    def holding(self):
        while True:
            row = self.rows.get()
            self.rows.task_done()
            self.stop.wait()
            self.sent.append(row)


class Writer(Sender):
    """Appends its rows to a file, but only once a Starter has been saved."""

    path = "rows"
    may_write = False

    def flush(self):
        if self.may_write:
            super().flush()

    def send(self, row):
        with open(self.path, "a") as file:
            file.write(str(row))
        super().send(row)


class Starter(dict):
    """Lets a Writer work in the middle of a save, and waits until its thread has written or is held."""

    writer = None

    def __reduce__(self):
        writer = Starter.writer
        if writer and not writer.may_write:
            writer.may_write = True
            while writer.rows.unfinished_tasks:
                if sys._current_frames()[writer.thread.ident].f_code.co_name == "wait":
                    break
                time.sleep(0.001)
        return dict, ()


class Flusher(dict):
    """Wakes a Writer in the middle of a save, once, and waits until it has written its rows."""

    def __reduce__(self):
        writer = Starter.writer
        if writer and writer.rows.qsize() and not writer.may_write:
            writer.may_write = True
            with writer.changed:
                writer.changed.notify()
            writer.finish()
        return dict, ()


def track(row):
    """Logs to paths that the caller has no say in."""
    with open("tracked", "a") as file:
        file.write(str(row))
    os.makedirs(".cache", exist_ok=True)
    with contextlib.closing(sqlite3.connect(".cache/runs.db")) as database:
        database.executescript(f"create table if not exists rows (x); insert into rows values ({row})")


def init():
    global current
    current = Sender("on_event")


def result():
    return collections.namedtuple("Result", "loss")(1)
