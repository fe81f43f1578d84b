"""Runs an unmodified JupyterLab with the REITOS kernel and extension; see python-fixture.mjs."""

import json
import sys

from daemon import BUILD
from stock_jupyter import STOCK_PYTHON, StockServer, new_user

# These would contact other hosts, or log errors of their own.
DISABLED = ["@jupyterlab/apputils-extension:announcements", "@jupyterlab/git", "nbdime-jupyterlab",
            "jupyterlab-jupytext"]

user = new_user(REITOS_SIMULATED_DEVICES="1")
try:
    extension = user.home / "jupyter/labextensions/@reitos/labextension"
    extension.parent.mkdir(parents=True)
    extension.symlink_to(BUILD / "web/labextension")
    config = user.home / "config/labconfig/page_config.json"
    config.parent.mkdir(parents=True)
    config.write_text(json.dumps({"disabledExtensions": dict.fromkeys(DISABLED, True)}))
    user.env["JUPYTER_CONFIG_DIR"] = str(user.home / "config")
    (user.home / "mirror").mkdir()
    user.env["REITOS_MIRROR"] = str(user.home / "mirror")
    server = StockServer(user, STOCK_PYTHON, "jupyterlab")
    url = server.url.rstrip("/") + "/"
    print(json.dumps([{"url": url, "token": server.token, "root": str(user.work)}]), flush=True)
    sys.stdin.read()
finally:
    user.close()
