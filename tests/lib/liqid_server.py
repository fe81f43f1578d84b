"""TEST DOUBLE of Liqid's Director: a stateful REST service on loopback that injects faults.

The routes and fields are those that Liqid's published SDK (3.2 and 3.4) and Composastructure use. Neither
shows the HTTP status of a refusal, the values of device_state, or whether a pending change is visible before
the fabric is reprogrammed, so those are options here. It has not been compared with a real Director.
"""

import base64
import json
from urllib.parse import parse_qs, urlsplit

from fabric_server import PASSWORD, USER, FabricServer

ROOT = "/liqid/api/v2"
MACHINE_IDS = {"host": 1, "other": 2}
KINDS = {"cpu": ("ComputeDeviceStatus", "compute"), "gpu": ("GpuDeviceStatus", "gpu"),
         "nvme": ("SsdDeviceStatus", "ssd")}
RELATIONS = {"relate/gpu": "gpu", "relate/storage": "nvme"}


def envelope(*data):
    return 200, {"response": {"code": 0, "errors": None, "data": list(data)}}, {}


class LiqidServer(FabricServer):
    """Both machines are in group 1. A block's zone is its group, or None. Only one machine at a time can be
    edited. `old_routes`: those of the Director that Composastructure was written for, which has no login."""

    def __init__(self, gpus=8, drives=2, refusal_status=200, shows_pending=False, old_routes=False):
        self.refusal_status, self.shows_pending, self.old_routes = refusal_status, shows_pending, old_routes
        self.editing, self.pending = None, {}
        self.p2p = dict.fromkeys(MACHINE_IDS, "off")
        self.operation_states = []  # what polls of an accepted request report
        super().__init__(gpus, drives)
        self.url += ROOT

    @staticmethod
    def _error(status, _text):
        return status, None, {}

    def _refuse(self, text):
        errors = [{"code": 1, "type": "ERROR", "message": text}]
        return self.refusal_status, {"response": {"code": 1, "errors": errors, "data": None}}, {}

    def _route(self, method, target, headers, data, fault):
        login = "Basic " + base64.b64encode(f"{USER}:{PASSWORD}".encode()).decode()
        if headers["Authorization"] != login and not self.old_routes:
            return self._error(401, "")
        route = urlsplit(target).path.removeprefix(f"{ROOT}/")
        if method == "GET":
            if route == "operation":
                return envelope({"command_execution_state": self.operation_states.pop(0)})
            rows = self._read(route)
            if route == "predevice" and not self.old_routes:
                (group,) = parse_qs(urlsplit(target).query)["grp_id"]
                rows = [row for row in rows if row["grp_id"] == int(group)]
            return self._error(404, "") if rows is None else envelope(*rows)
        self._check(headers["Content-Type"].startswith("application/json"), "Content-Type")
        if fault == "refused":
            return self._refuse("the switch has no free port")
        if fault == "task-fails":
            self.operation_states = ["Pending", "FAILURE"]
            return 202, envelope({"links": [{"href": f"{self.url}/operation"}]})[1], {}
        body = json.loads(data)
        reply = self._relate(method, route, body, fault) if route in RELATIONS else self._step(route, body)
        return None if fault == "lost" else (200, b'{"response": ', {}) if fault == "garbled" else reply

    def _step(self, route, machine):
        name = machine["mach_name"]
        if route == "machine/p2p":
            if machine["p2p"] == self.p2p[name]:
                return self._refuse("the mode is already set")
            self.p2p[name] = machine["p2p"]
            return envelope(machine)
        self._check(machine == self._machine(name), f"{route} with {machine}")
        if route == "fabric/edit":
            if self.editing:
                return self._refuse(f"machine {self.editing} is already being edited")
            self.editing = name
            return envelope(machine)
        if route not in ("fabric/reprogram", "fabric/cancel" if self.old_routes else "fabric/edit/cancel"):
            return self._error(404, "")
        if self.editing != name:
            return self._refuse(f"machine {name} is not in edit mode")
        for device, system in self.pending.items() if route == "fabric/reprogram" else ():
            self.change(device, system)
        self.editing, self.pending = None, {}
        return envelope(machine)

    def _relate(self, method, route, body, fault):
        relator, machine = body["groupDeviceRelator"], body["machine"]["mach_name"]
        name = relator["deviceStatus"]["name"]
        block, adds = self.blocks[name], method == "POST"
        expected = {"groupDeviceRelator": {"deviceStatus": self._status(name), "group": self._group("1")},
                    "machine": self._machine(machine)}
        self._check(body == expected and block.kind == RELATIONS[route], f"{route} with {body}")
        if fault == "stolen":
            self.change(name, "other")
        if self.editing != machine:
            return self._refuse(f"machine {machine} is not in edit mode")
        if block.zone != "1" or block.system != (None if adds else machine):
            return self._refuse(f"{name} is not in the {'free pool of the group' if adds else 'machine'}")
        self.pending[name] = machine if adds else None
        return envelope(relator)

    # ---- resources ----

    @staticmethod
    def _group(zone):
        return {"fabr_id": 9, "grp_id": int(zone), "group_name": f"group{zone}", "pod_id": -1}

    def _machine(self, name):
        return {"index": 0, "mach_id": MACHINE_IDS[name], "grp_id": 1, "fabr_id": 9, "fabr_gid": "0x000000",
                "comp_name": "CPU" if name == "host" else "CPU2", "mach_name": name, "p2p": self.p2p[name],
                "mtime": 0, "connection_history": []}

    def _status(self, name):
        block = self.blocks[name]
        status_type, device_type = KINDS[block.kind]
        return {"name": name, "type": status_type, "device_type": device_type, "fabr_id": 9, "pod_id": -1,
                "dev_id": f"0x{list(self.blocks).index(name):08x}", "swit_gid": f"0x0000{block.chassis}0",
                "device_state": "active" if block.healthy else "failed", "lanes": 16}

    def _predevice(self, name):
        block = self.blocks[name]
        system = self.pending.get(name, block.system) if self.shows_pending else block.system
        return {"name": name, "dev_type": KINDS[block.kind][1], "fabr_id": 9, "grp_id": int(block.zone),
                "gname": f"group{block.zone}", "mach_id": str(MACHINE_IDS.get(system, "n/a")),
                "mname": system or "n/a"}

    def _read(self, route):
        zones = sorted({block.zone for block in self.blocks.values() if block.zone})
        kind = None if self.old_routes else {"device/info/gpu": "gpu", "device/info/ssd": "nvme"}.get(route)
        if kind:
            return [{"name": name, "model": block.model, "serial_num": f"TEST-DOUBLE-{name} "}
                    for name, block in self.blocks.items() if block.kind == kind]
        return {"fabric/id": [9], "machine": [self._machine(name) for name in MACHINE_IDS],
                "group": [self._group(zone) for zone in zones],
                "status": [self._status(name) for name in self.blocks],
                "predevice": [self._predevice(name) for name, block in self.blocks.items() if block.zone],
                }.get(route)
