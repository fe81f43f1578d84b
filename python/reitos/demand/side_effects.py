"""What a cell has done outside its process since a point from which it might be repeated."""

from __future__ import annotations

from reitos import _state
from reitos.autosave.files import events
from reitos.autosave.files.activity import OpenOutputs
from reitos.autosave.files.undo_log import is_log
from reitos.autosave.files.written_paths import PathReader
from reitos.demand.tcp_activity import sent_segments
from reitos.state.common.audit_events import NO_FILE
from reitos.state.common.ignored_paths import is_output
from reitos.state.process import memory_maps
from reitos.state.saving.effects import Watch, effects_of
from reitos.wording.messages import message


class SideEffects:
    """Collects audit events in place of `watch`, which gets them at flush(). For the main thread."""

    def __init__(self, watch: Watch, news: PathReader) -> None:
        self._watch = watch
        self._notes: dict[tuple[str, object], None] = {}
        self._news = news
        self._written: list[str] = []
        self._outputs = OpenOutputs(events.open_for_writing())
        self._sent: set[tuple[int, int]] = set()
        self._own_mappings = memory_maps.find_written_files()
        self.has_read_input = False

    def flush(self) -> None:
        self._watch.notes.update(self._notes)
        self._notes.clear()

    def restart(self) -> None:
        self.flush()
        _state.effects(self._notes)
        self.has_read_input = False
        self._sent = sent_segments()
        self._news.take()
        self._written.clear()
        self._outputs.mark()

    def describe(self) -> str | None:
        """One of them, to follow "it has"."""
        found = effects_of(dict(self._notes))
        self._written += self._news.take()
        if path := next(filter(self._is_output, self._written), None):
            return message("gpu-effect-file", path=path)
        if "programs" in found:
            return message("gpu-effect-program", program=found["programs"][0])
        if "network" in found:
            return message("gpu-effect-connection", address=found["network"][0])
        if sent_segments() != self._sent:
            return message("gpu-effect-network")
        if mapped := memory_maps.find_written_files() - self._own_mappings:
            return message("gpu-effect-mapped-file", path=min(mapped))
        if path := next(filter(self._is_output, self._outputs.find_changed()), None):
            return message("gpu-effect-file", path=path)
        if self.has_read_input:
            return message("gpu-effect-input")
        return None

    def _is_output(self, path: str) -> bool:
        if is_log(path) or path.startswith(self._watch.data) or NO_FILE.match(path):
            return False
        return is_output(path)
