"""JupyterHub 5 with the configuration that the manual gives. Every password is "pass"."""

import contextlib
import os
import re
import secrets
import signal
import subprocess
from pathlib import Path
from urllib.parse import quote

import requests
from daemon import BUILD, REPO, VENV, free_port
from waiting import DEADLINE, scaled, wait_until

CONFIG = """
c.JupyterHub.bind_url = "{url}"
c.JupyterHub.hub_bind_url = "http://127.0.0.1:{hub_port}"
c.JupyterHub.ssl_cert = c.JupyterHub.ssl_key = c.JupyterHub.subdomain_host = ""
c.ConfigurableHTTPProxy.api_url = "http://127.0.0.1:{proxy_port}"
c.JupyterHub.log_level = 10
c.JupyterHub.services = [{{"name": "operator", "api_token": "{token}"}},
                         {{"name": "stranger", "api_token": "not-{token}"}}]
c.JupyterHub.load_roles = [{{"name": "operator", "services": ["operator"],
                            "scopes": ["admin:users", "admin:servers", "access:servers", "tokens"]}}]
c.Spawner.http_timeout = 120
ports = iter({server_ports})  # the Hub's random ports could be taken before a server binds them
c.Spawner.pre_spawn_hook = lambda spawner: setattr(spawner, "port", next(ports))
import os; os.chdir("{folder}")
"""


def documented_config(page, python=VENV / "bin" / "python", paths=None, heading=""):
    """The jupyterhub_config.py of a page in docs/administration, with the programs of this build.

    `paths` maps the page's paths to ours, if they are not the usual two. `heading` selects the first
    configuration below that heading.
    """
    manual = (REPO / "docs/administration" / page).read_text()
    text = re.search(r"```python\n(c\..*?)```", manual[manual.index(heading):], re.DOTALL)[1]
    usual = {"/usr/local/bin/reitosd": BUILD / "reitosd", "/opt/reitos-venv/bin/python": python}
    for name, path in (paths or usual).items():
        assert name in text
        text = text.replace(name, str(path))
    return text


class Hub:
    """Users' homes must be in `folder`/home. `under` is a command that starts the Hub."""

    def __init__(self, folder, config, under=(), python=REPO / "build/venv-hub/bin/python"):
        self.folder, self.own = folder, folder / "hub"
        self.own.mkdir(0o700)
        self.token, self.url = secrets.token_hex(16), f"http://127.0.0.1:{free_port()}/"
        (self.own / "config.py").write_text(
            config
            + CONFIG.format(
                folder=self.own,
                url=self.url,
                token=self.token,
                hub_port=free_port(),
                proxy_port=free_port(),
                server_ports=[free_port() for _ in range(12)],
            )
        )
        # NODE_PATH lets a Node.js that is not Debian's find the proxy's modules.
        env = {
            "PATH": os.environ["PATH"],
            "NODE_PATH": "/usr/share/nodejs",
            "LANG": "C.UTF-8",
            "HOME": str(self.own),
        }
        with open(self.own / "log", "w") as log:
            self.process = subprocess.Popen(
                [*under, python, "-m", "jupyterhub", "-f", self.own / "config.py"],
                cwd=self.own,
                env=env,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )

    @property
    def log(self):
        return (self.own / "log").read_text()

    def wait_ready(self):
        wait_until(
            lambda: self.process.poll() is not None or "JupyterHub is now running" in self.log, "the Hub",
            scaled(180)
        )
        assert self.process.poll() is None, self.log[-4000:]
        return self

    def api(self, method, path):
        response = requests.request(
            method, f"{self.url}hub/api/{path}", timeout=DEADLINE,
            headers={"Authorization": f"token {self.token}"}
        )
        assert response.ok, response.text + self.log[-4000:]
        return response

    def servers(self, user):
        return self.api("GET", f"users/{quote(user)}").json()["servers"]

    def log_in(self, user):
        """Returns a browser session that is logged in at the Hub only."""
        browser = requests.Session()
        browser.get(self.url + "hub/login")
        form = {"username": user, "password": "pass", "_xsrf": browser.cookies["_xsrf"]}
        assert browser.post(self.url + "hub/login", data=form, allow_redirects=False).status_code == 302
        return browser

    def spawn(self, user, server=""):
        """Starts a server of a user who has logged in, unless it is running, and returns its URL."""
        if server not in self.servers(user):
            self.api("POST", f"users/{quote(user)}/servers/{quote(server)}")
        wait_until(lambda: self.servers(user)[server]["ready"], "the user's server")
        return self.url + self.servers(user)[server]["url"].lstrip("/")

    @contextlib.contextmanager
    def idle_culler(self, timeout):
        """Runs jupyterhub-idle-culler as an external service."""
        command = [REPO / "build/venv-hub/bin/python", "-m", "jupyterhub_idle_culler",
                   f"--url={self.url}hub/api", f"--timeout={timeout}", "--cull-every=1"]
        with subprocess.Popen(command, env={"JUPYTERHUB_API_TOKEN": self.token}) as culler:
            try:
                yield
            finally:
                culler.kill()

    def processes(self, home):
        """The pids whose HOME starts with `home`."""
        found = []
        for entry in Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(OSError):  # it has exited
                if f"HOME={home}".encode() in (entry / "environ").read_bytes():
                    found.append(int(entry.name))
        return found

    def close(self):
        self.process.kill()
        self.process.wait()
        while pids := self.processes(f"{self.folder}/"):
            for pid in pids:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
