"""Gives the process groups of a continued job a place to meet in its present allocation.

The program has computed its address in an earlier allocation: the host may belong to another job by now, and a
rendezvous file lists dead ranks. So every group of all ranks meets in torchrun's store, or else in one that
rank 0 opens on a free port. That includes groups that the program makes later, from its saved variables.

The ranks agree on the address when they first need it. If one stays away, the others raise RuntimeError, as
PyTorch's own rendezvous does.
"""

from __future__ import annotations

import datetime
import functools
import os
import socket
import sys
from typing import Any

from reitos.patches import import_hooks
from reitos.patches.patching import Patch
from reitos.script.exchange.local_meeting import given_number
from reitos.state.process import environment
from reitos.state.pytorch.job_meeting import JobMeeting
from reitos.state.pytorch.process_groups import C10D
from reitos.wording.messages import message

LOOPBACK = "127.0.0.1"
ARRIVAL_S = 3600  # for the slowest rank to load its savepoint
STORE_TIMEOUT = datetime.timedelta(minutes=30)  # PyTorch's default

RENDEZVOUS = Patch("The rendezvous of torch.distributed.init_process_group",
                   "In a rank that continues: replaces the address of the earlier allocation.")


def _update_variables(host: str) -> None:
    """Replaces the host that the program has put into its environment, where a library may look for it."""
    if os.environ.get("MASTER_ADDR", LOOPBACK) not in (LOOPBACK, "localhost"):
        os.environ["MASTER_ADDR"] = environment.start["environ"].get("MASTER_ADDR", host)


class PresentAddress:
    """For the main thread of a rank that is about to load its savepoint."""

    def __init__(self, job: JobMeeting, launcher_port: int) -> None:
        self._job = job
        self._launcher_port = launcher_port
        self._pid = os.getpid()
        self._server: Any = None  # in rank 0, unless the launcher has one
        self._address: tuple[int, str] | None = None  # the port, and a prefix for this attempt
        self._stores_opened = 0

    def install(self) -> None:
        """Redirects this process's calls of init_process_group()."""
        import_hooks.when_imported(C10D, self._wrap_rendezvous)

    def _wrap_rendezvous(self, c10d: Any) -> None:
        plain = c10d.rendezvous

        @functools.wraps(plain)
        def rendezvous(url: str, rank: int = -1, world_size: int = -1, **options: Any) -> Any:
            own_rank = given_number("rank", rank, url)
            has_all_ranks = given_number("world_size", world_size, url) == self._job.size
            if os.getpid() != self._pid or own_rank < 0 or not has_all_ranks:
                return plain(url, rank, world_size, **options)
            return iter([(self.open_store(), own_rank, self._job.size)])

        RENDEZVOUS.replace(c10d, "rendezvous", rendezvous)

    def open_store(self) -> Any:
        """Returns an empty store of PyTorch's that all ranks share. All must call it. Raises RuntimeError."""
        if self._address is None:
            try:
                self._address = self._agree()
            except OSError as error:
                raise RuntimeError(message("launcher-unreachable", why=error)) from error
        port, prefix = self._address
        self._stores_opened += 1
        distributed = sys.modules["torch.distributed"]
        client = distributed.TCPStore(self._job.host, port, timeout=STORE_TIMEOUT)
        return distributed.PrefixStore(f"{prefix} {self._stores_opened}", client)

    def _exchange(self, topic: str, value: object) -> list[Any]:
        posts = self._job.exchange(topic, value, ARRIVAL_S)
        if None in posts:
            raise RuntimeError(message("rank-load-timeout", rank=posts.index(None)))
        return posts

    def _agree(self) -> tuple[int, str]:
        posts = self._exchange("group hosts", [self._job.host, os.urandom(8).hex()])
        remote_names = [host for host, _ in posts if host != LOOPBACK]
        port = self._launcher_port
        if self._job.launcher != "torchrun":
            offer = self._serve(is_local=not remote_names) if self._job.rank == 0 else 0
            port = self._exchange("group port", offer)[0]
        _update_variables(min(remote_names, default=LOOPBACK))
        return port, f"continued {posts[0][1]}"

    def _serve(self, is_local: bool) -> int:
        """Starts a store, and returns its port."""
        serve = functools.partial(sys.modules["torch.distributed"].TCPStore, LOOPBACK, is_master=True,
                                  wait_for_workers=False)
        if is_local:
            listener = socket.create_server((LOOPBACK, 0))
            port = listener.getsockname()[1]
            self._server = serve(port, master_listen_fd=listener.detach())
        else:
            self._server = serve(0)
        return int(self._server.port)
