"""A client that runs and edits cells, and asks which of them are stale."""

import uuid


class Editor:
    """Acts like a JupyterLab tab. Cells are known by their initial positions."""

    def __init__(self, notebook, sources, sends_ids=True):
        self.notebook, self.outputs, self.sends_ids = notebook, {}, sends_ids
        self.prefix = uuid.uuid4().hex  # tests share a kernel
        self.cells = [
            {"id": f"{self.prefix}{i}", "cell_type": "code", "source": s} for i, s in enumerate(sources)
        ]
        for i in range(len(sources)):
            self.run(i)

    def cell(self, number):
        return next(cell for cell in self.cells if self.number(cell["id"]) == number)

    def number(self, cell_id):
        return int(cell_id.removeprefix(self.prefix))

    def run(self, number, status="ok"):
        cell_id = self.cell(number)["id"] if self.sends_ids else None
        result = self.notebook.run(self.cell(number)["source"], status, stop_on_error=False, cell_id=cell_id)
        self.cell(number)["execution_count"] = result.of("execute_input")[0]["content"]["execution_count"]
        self.outputs[number] = result.text.strip()

    def add(self, source, status="ok"):
        """Appends a cell, and runs it."""
        number = self.number(self.cells[-1]["id"]) + 1
        self.cells.append({"id": f"{self.prefix}{number}", "cell_type": "code", "source": source})
        self.run(number, status)

    def ask(self, **metadata):
        request = self.notebook.c.request("reitos_stale_request", {"cells": self.cells}, metadata=metadata)
        return self.notebook.collect(request).of("reitos_stale_reply")[0]["content"]

    def causes(self):
        return {self.number(cell["id"]): cell["cause"] for cell in self.ask(reitos_no_wake=True)["stale"]}

    def run_stale(self, rewinds=True):
        ran = []
        while (reply := self.ask())["run"]:
            if rewinds and reply["rewind"]:
                self.notebook.run(f"%reitos stale --rewind {reply['rewind']['version']}")
            ran.append(self.number(reply["run"][0]))
            self.run(ran[-1])
            assert len(ran) <= 3 * len(self.cells), ran
        return ran
