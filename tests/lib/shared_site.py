"""A site on this machine, set up with the documented commands. Needs root.

Each host is a network namespace with its own /run. Users have real uids. Devices are simulated.
"""

import base64
import contextlib
import json
import os
import shutil
import signal
import subprocess
import tempfile
from pathlib import Path

import hosts
import requests
from accounts import Accounts
from cluster import Cluster
from daemon import BUILD, Daemon, flags
from waiting import DEADLINE, wait_until

USERS = ("ada", "adam")  # one name is a prefix of the other


def encode(text):
    return base64.b64encode(text.encode()).decode()


def key_range(prefix):
    return {"key": encode(prefix), "range_end": encode(prefix[:-1] + chr(ord(prefix[-1]) + 1))}


class UserNode(Daemon):
    """One user's daemon on one host."""

    def __init__(self, host, user):
        home = host.site.accounts.home(user)
        join_file = home / ".reitos-site" / f"{host.name}.join"
        port = json.loads(join_file.read_text())["http_port"]
        super().__init__(
            root=str(home), listen=f"{host.door}:{port}", allow_remote=True, heartbeat_timeout=5000, spares=0
        )
        self.host, self.user, self.url = host, user, f"http://{self.listen}/"
        self.uid = host.site.accounts.uids[user]
        for folder in (self.home, self.jupyter_data):
            os.chown(folder, self.uid, self.uid)
        self.under = [
            *host.enter,
            "setpriv",
            f"--reuid={user}",
            f"--regid={user}",
            "--init-groups",
            "env",
            f"--chdir={home}",
        ]
        self.reitos("cluster", "join", join_file)

    def command(self):
        return [
            *self.under,
            str(BUILD / "reitosd"),
            "--config",
            f"{self.data}/cluster/reitos.ini",
            "--data",
            self.data,
            "--listen",
            self.listen,
            *flags(self.options),
        ]

    def run(self, *words):
        return subprocess.run(
            [*self.under, *words],
            env=self.env,
            cwd=self.root,
            capture_output=True,
            text=True,
            timeout=DEADLINE,
            check=False,
        )

    def reitos(self, *words):
        result = self.run(BUILD / "reitos", "--data", self.data, *words)
        assert result.returncode == 0, result.stderr
        return result.stdout

    def read_token(self):
        info = Path(self.data, "run/reitosd.json")
        wait_until(info.exists, "the daemon to start")
        self.token = json.loads(info.read_text())["token"]
        return self.token


class SiteHost(hosts.Host):
    def __init__(self, site, index):
        super().__init__(site.net, index)
        self.site, self.folder = site, site.in_memory / self.name
        self.config = self.folder / "config"
        (self.folder / "run").mkdir(parents=True)
        self.services, self.nodes = {}, {}

    @property
    def enter(self):
        """A prefix that runs a command as root on this host."""
        return [
            *self.site.accounts.as_root,
            "env",
            "--unset=REITOS_BROKER",  # the host has its own /run, with its broker at the default path
            "ip",
            "netns",
            "exec",
            self.space,
            "sh",
            "-c",
            'mount --bind "$1" /run && shift && exec "$@"',
            "-",
            str(self.folder / "run"),
        ]

    def reitos(self, *words):
        result = subprocess.run(
            [*self.enter, BUILD / "reitos", *words], capture_output=True, text=True, timeout=DEADLINE,
            check=False
        )
        assert result.returncode == 0, result.stderr
        return result

    def spawn(self, service, *command):
        self.services[service] = subprocess.Popen([*self.enter, *command])

    def start_etcd(self):
        self.spawn("etcd", "etcd", "--config-file", self.config / "etcd.yml")

    def start_broker(self):
        self.spawn(
            "broker",
            BUILD / "reitos",
            "broker",
            "--site",
            self.config,
            "--data",
            self.folder / "broker",
            *flags(self.site.broker_options),
        )
        wait_until((self.folder / "run/reitos-broker/broker.sock").exists, "the broker's socket")

    def start_nodes(self):
        """Returns before the daemons are ready, which takes seconds without etcd."""
        for user in USERS:
            node = self.nodes[user] = UserNode(self, user)
            url, node.url = node.url, None
            node.start()
            node.url = url
        for node in self.nodes.values():
            wait_until(Path(node.data, "run/shim.sock").exists, "the node's shim")

    def kill(self, service):
        process = self.services.pop(service)
        process.kill()
        process.wait()

    def lose(self):
        def kill_remaining():
            pids = subprocess.run(
                ["ip", "netns", "pids", self.space], capture_output=True, check=True
            ).stdout.split()
            for pid in pids:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(int(pid), signal.SIGKILL)
            return not pids

        for service in list(self.services):
            self.kill(service)
        for node in self.nodes.values():
            node.kill()
        wait_until(kill_remaining, "the host's processes to exit")

    def close(self):
        self.lose()
        hosts.ip("netns", "del", self.space)
        for node in self.nodes.values():
            node.close()


class Site:
    """Three hosts. Options are those of `reitos broker`."""

    def __init__(self, **broker_options):
        self.broker_options = {"simulated_devices": 2, **broker_options}
        self.in_memory = Path(tempfile.mkdtemp(prefix="reitos-site-", dir="/dev/shm"))
        self.in_memory.chmod(0o755)
        self.net = next(hosts.numbers)
        hosts.add_bridges(self.net)
        self.hosts = [SiteHost(self, i) for i in range(3)]
        # Last, so that its mount namespace includes the network namespaces.
        self.accounts = Accounts(*USERS, groups={"students": USERS})

    def admin(self, *words):
        return self.hosts[0].reitos("site", *words)

    def install(self):
        """Leaves etcd running and the users enrolled."""
        self.admin("init", *(f"{host.name}={host.address}" for host in self.hosts))
        for host in self.hosts:
            joined = host.reitos("site", "join", f"reitos-site/{host.name}.join", "--dir", host.config)
            assert f"XDG_CONFIG_HOME=/etc reitos broker --site {host.config}\n" in joined.stdout
            host.start_etcd()
        self.admin("enrol", *USERS)

    def start(self):
        self.install()
        for host in self.hosts:
            host.start_broker()
            host.start_nodes()
        self.wait_converged()

    def nodes(self, user):
        return [host.nodes[user] for host in self.hosts]

    def wait_converged(self):
        for nodes in map(self.nodes, USERS):
            wait_until(lambda nodes=nodes: len({node.read_token() for node in nodes}) == 1, "one token")
            wait_until(lambda nodes=nodes: all(Cluster.up(node) == 3 for node in nodes), "all nodes to connect")

    def etcd_client(self, keys, account=None):
        """A function that posts to etcd with the credentials in the folder `keys`."""
        headers = {}

        def send(path, body):
            with requests.Session() as session:
                session.trust_env = False
                response = session.post(
                    f"https://{self.hosts[0].address}:2379/v3/{path}",
                    json=body,
                    headers=headers,
                    verify=f"{keys}/etcd-ca.crt",
                    timeout=DEADLINE,
                    cert=(f"{keys}/client.crt", f"{keys}/client.key"),
                )
            return response.status_code < 500 and response.json()

        def post(path, body):
            return wait_until(lambda: send(path, body), "etcd to have a leader")

        if account:
            login = post("auth/authenticate", {"name": account, "password": Path(keys, "password").read_text()})
            headers["Authorization"] = login["token"]
        return post

    def close(self):
        with contextlib.ExitStack() as cleanup:
            cleanup.callback(self.accounts.close)
            cleanup.callback(shutil.rmtree, self.in_memory)
            cleanup.callback(hosts.remove_bridges, self.net)
            for host in self.hosts:
                cleanup.callback(host.close)
