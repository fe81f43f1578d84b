"""`%reitos` in a kernel that the extension protects."""

from __future__ import annotations

from collections.abc import Callable
from typing import NoReturn

from reitos.guest.offer import Offer
from reitos.ipython_api import UsageError
from reitos.kernel.guest_keeper import GuestKeeper
from reitos.magics import Commands
from reitos.wording.messages import message


def _needs_server(command: str) -> Callable[..., NoReturn]:
    def refuse(*words: object) -> NoReturn:
        raise UsageError(message("extension-needs-server", command=command))

    return refuse


reject_request = _needs_server("%%reitos")


class GuestCommands(Commands):
    do_need = _needs_server("%reitos need")
    do_hold = _needs_server("%reitos hold")
    do_devices = _needs_server("%reitos devices")
    do_keep = _needs_server("%reitos keep")
    do_drill = _needs_server("%reitos drill")
    do_release = _needs_server("%reitos release")
    do_restart = _needs_server("%reitos restart")

    def __init__(self, keeper: GuestKeeper, offer: Offer, describe: Callable[[], str], data: str) -> None:
        super().__init__(keeper, "", data)
        self._offer, self._describe = offer, describe

    def do_status(self) -> None:
        print(self._describe())
        if self.keeper.refusal:
            return
        super().do_status()
        if not self.keeper.is_connected:
            print("  If the store process was killed, run `%reload_ext reitos`.")
        if self._offer.is_open:
            print(self._offer.describe())

    def do_resume(self, version: str | None = None) -> None:
        chosen = self._offer.choose_version(version)
        if chosen is None:
            print(message("nothing-to-resume"))
        elif not self._offer.resume_in_cell(chosen):
            own = self._offer.set_aside()
            self._check_out(str(chosen), resumes=True)
            if own:
                print(f"  For the variables that this kernel had, run `%reitos checkout {own}`.")
            print(*self._offer.close_at(chosen), sep="\n", end="")

    def do_fresh(self) -> None:
        print(self._offer.decline())
