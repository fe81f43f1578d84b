"""The time that the broker adds to the fabric's own when it composes eight devices.

The fabric is the Redfish test server on loopback. Its own time is that of the eight AddResourceBlock requests
from a minimal client with an open session. Everything else counts as added: discovery, planning, the journal's
flushes, the reads before and after each action, and the reply.
"""

import argparse
import http.client
import json
import statistics
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "lib"))

from figures import format_distribution
from fabric_server import PASSWORD, USER
from pool_lab import PoolLab
from redfish_server import BLOCKS, SESSIONS, SYSTEMS, link

DEVICES = 8


class MinimalClient:
    def __init__(self, fabric):
        self.connection = http.client.HTTPConnection("127.0.0.1", fabric.http.server_port)
        self.headers = {"Content-Type": "application/json"}
        login = self.send("POST", SESSIONS, {"UserName": USER, "Password": PASSWORD})
        self.headers["X-Auth-Token"] = login["X-Auth-Token"]

    def send(self, method, path, body=None):
        self.connection.request(method, path, body and json.dumps(body).encode(), self.headers)
        reply = self.connection.getresponse()
        reply.read()
        assert reply.status < 300, reply.status
        return reply.headers

    def time_actions(self, action):
        """Milliseconds of the actions alone, without the reads of their ETags."""
        total = 0
        for number in range(DEVICES):
            block, system = f"{BLOCKS}/GPU{number}", f"{SYSTEMS}/host"
            body = {"ResourceBlock": link(block), "ResourceBlockETag": self.send("GET", block)["ETag"],
                    "ComputerSystemETag": self.send("GET", system)["ETag"]}
            start = time.perf_counter()
            self.send("POST", f"{system}/Actions/ComputerSystem.{action}", body)
            total += time.perf_counter() - start
        return total * 1000


def measure(rounds, expand):
    with PoolLab() as lab:
        fabric = lab.fabric(gpus=DEVICES, expand=expand, page_size=50)
        client, minimal = lab.client(lab.broker(fabric)), MinimalClient(fabric)
        lab.callback(minimal.connection.close)
        own, added, requests = [], [], []
        for _ in range(rounds):
            own.append(minimal.time_actions("AddResourceBlock"))
            minimal.time_actions("RemoveResourceBlock")
            fabric.requests.clear()
            start = time.perf_counter()
            client.call("compose", "bench", gpu=DEVICES)
            added.append((time.perf_counter() - start) * 1000 - own[-1])
            requests.append(len(fabric.requests))
            assert len(fabric.attached()) == DEVICES
            client.call("free", "bench")
    print(f"{'with' if expand else 'without'} $expand, {statistics.median(requests):.0f} requests")
    print(f"  fabric's own time  {format_distribution(own, 'ms', 1)}")
    print(f"  added              {format_distribution(added, 'ms', 1)}")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=100)
    rounds = parser.parse_args().rounds
    for expand in True, False:
        measure(rounds, expand)


if __name__ == "__main__":
    main()
