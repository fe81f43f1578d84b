"""Under Jupyter Server: lists one Python kernel, and not two that are alike, once python3 is protected.

Only the list changes. Every kernel still starts by its name.
"""

from pathlib import Path
from typing import Any

from jupyter_client.kernelspec import KernelSpecManager
from jupyter_server.serverapp import ServerApp

USUAL = "python3"
PACKAGED = "reitos-python3"
PACKAGED_ARGUMENTS = ["--kernel", "@python"]  # as in packaging/kernel.json.in

Listing = dict[str, dict[str, Any]]  # the result of get_all_specs()


def is_redundant(listing: Listing, manager: KernelSpecManager) -> bool:
    """Returns whether python3 can take the place of the package's own kernel in every notebook."""
    # If a notebook's kernel is not listed, JupyterLab takes the only one of its language, or else asks.
    pythons = {name for name, entry in listing.items() if entry["spec"].get("language", "").lower() == "python"}
    if pythons != {USUAL, PACKAGED}:
        return False
    usual, packaged = listing[USUAL], listing[PACKAGED]
    if packaged["spec"]["argv"][-2:] != PACKAGED_ARGUMENTS:  # the user has made or edited it
        return False
    if Path(usual["resource_dir"]).parent != Path(packaged["resource_dir"]).parent:  # another environment
        return False
    return "kernel-proxy" in manager.get_kernel_spec(USUAL).argv  # unlike the list, this follows the setting


def hide_redundant_kernel(app: ServerApp) -> None:
    """Leaves the package's kernel out of the server's list for as long as it is redundant."""
    manager = app.kernel_spec_manager
    list_all = manager.get_all_specs

    def get_all_specs() -> Listing:
        listing: Listing = list_all()
        if not isinstance(listing, dict):  # an asynchronous manager, whose kernels may be remote
            return listing
        if app.kernel_manager.default_kernel_name == PACKAGED or not is_redundant(listing, manager):
            return listing
        return {name: entry for name, entry in listing.items() if name != PACKAGED}

    if not app.gateway_config.gateway_enabled:
        vars(manager).update(get_all_specs=get_all_specs)
