"""An open notebook that, like a browser, collects its output while the test waits for the cluster."""

import threading
import uuid

import websocket
from jupyter_ws import Result
from waiting import wait_until

from kube.cluster import WAIT_S

EMPTY = {"cells": [], "metadata": {}, "nbformat": 4, "nbformat_minor": 5}


def _shown(messages):
    return "\n".join(filter(None, (
        content.get("text") or content.get("data", {}).get("text/plain") or content.get("evalue")
        for content in (message["content"] for message in messages))))


class Cell:
    def __init__(self, notebook, request):
        self.notebook, self.request = notebook, request

    @property
    def messages(self):
        return [m for m in self.notebook.messages if m["parent_header"].get("msg_id") == self.request]

    @property
    def shown(self):
        """All output, notices and errors so far."""
        return _shown(self.messages)

    @property
    def done(self):
        messages = self.messages
        return (any(m["channel"] == "shell" for m in messages)
                and any(m["content"].get("execution_state") == "idle" for m in messages))

    def wait_until(self, predicate, what):
        """Fails as soon as the cell or the connection has ended without `predicate` being true."""
        wait_until(lambda: predicate() or self.done or self.notebook.error, what, WAIT_S,
                   lambda: self.shown, interval=0.3)
        value = predicate()
        assert value, f"ended while waiting for {what} (connection: {self.notebook.error!r})\n{self.shown}"
        return value

    def wait_for(self, text):
        self.wait_until(lambda: text in self.shown, repr(text))

    def finish(self):
        self.wait_until(lambda: self.done, "the cell to finish")
        return Result(self.messages)


class Notebook:
    """Use `channels` only to send. A thread receives everything into `messages`."""

    def __init__(self, server, path):
        self.server, self.messages, self.error = server, [], None
        if not server.api("GET", f"api/contents/{path}").ok:
            server.api("PUT", f"api/contents/{path}", {"type": "notebook", "content": EMPTY}, expect=201)
        self.kid = server.start_session(path)["kernel"]["id"]
        self.channels = server.connect(self.kid)
        self.channels.ws.settimeout(None)
        threading.Thread(target=self._receive, daemon=True).start()

    def _receive(self):
        try:
            while True:
                self.messages.append(self.channels.recv())
        except (AssertionError, OSError, websocket.WebSocketException) as error:
            self.error = error

    @property
    def shown(self):
        return _shown(self.messages)

    def start(self, code):
        return Cell(self, self.channels.execute_async(code, cell_id=uuid.uuid4().hex, stop_on_error=False))

    def run(self, code):
        cell = self.start(code)
        result = cell.finish()
        assert result.status == "ok", cell.shown
        return result

    def interrupt(self):
        self.server.api("POST", f"api/kernels/{self.kid}/interrupt", expect=204)

    def close(self):
        self.channels.ws.shutdown()
