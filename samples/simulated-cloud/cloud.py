#!/usr/bin/env python3
"""A cloud on one machine: pools of machines, and load balancers that really pass connections on.

Its machines are whatever --boot starts. See README.md.
"""

import argparse
import itertools
import json
import os
import socket
import subprocess
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

LOCK = threading.Lock()
ZONES = ["north-1", "north-2", "north-3"]


class Cloud:
    def __init__(self, options):
        self.options = options
        self.numbers, self.addresses = itertools.count(1), itertools.count(1)
        self.pools = {
            "small": {"name": "small", "size": 0, "min": 0, "max": 5, "cpus": 2, "memory": 4},
            "large": {"name": "large", "size": 0, "min": 0, "max": 3, "cpus": 16, "memory": 64},
        }
        self.machines = {}
        self.balancers = {}
        self.routes = {}

    def grow(self, pool, size):
        """Starts machines until the pool has this size."""
        pool["size"] = max(pool["size"], min(size, pool["max"]))
        while sum(machine["pool"] == pool["name"] for machine in self.machines.values()) < pool["size"]:
            number = next(self.numbers)
            name, zone = f"{pool['name']}-{number}", ZONES[number % len(ZONES)]
            self.machines[name] = {
                "id": f"sim://{name}", "name": name, "size": pool["name"], "region": "north", "zone": zone,
                "pool": pool["name"], "stopped": False,
            }
            if self.options.boot:
                machine = {"NAME": name, "CPUS": str(pool["cpus"]), "MEMORY": f"{pool['memory']}Gi"}
                subprocess.Popen(["sh", "-c", self.options.boot], env=os.environ | machine)

    def remove(self, name):
        machine = self.machines.pop(name, None)
        if machine and machine["pool"]:
            self.pools[machine["pool"]]["size"] -= 1

    def balance(self, name, ports):
        """Makes a load balancer, or changes its targets. Returns its address."""
        if name not in self.balancers:
            self.balancers[name] = {"address": f"127.64.0.{next(self.addresses)}", "listeners": {}}
        balancer = self.balancers[name]
        listeners = balancer["listeners"]
        for port in listeners.keys() - ports.keys():
            listeners.pop(port).close()
        for port, targets in ports.items():
            if port not in listeners:
                listeners[port] = Listener((balancer["address"], int(port)))
            listeners[port].targets = targets
        return balancer["address"]


class Listener:
    """Passes connections to one target after another."""

    def __init__(self, address):
        self.targets, self.turn = [], itertools.count()
        self.socket = socket.create_server(address)
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        while True:
            try:
                client, _ = self.socket.accept()
            except OSError:
                return
            threading.Thread(target=self.connect, args=[client], daemon=True).start()

    def connect(self, client):
        for _ in self.targets:
            host, port = self.targets[next(self.turn) % len(self.targets)].rsplit(":", 1)
            try:
                target = socket.create_connection((host, int(port)), timeout=2)
            except OSError:
                continue
            target.settimeout(None)
            threading.Thread(target=copy, args=[target, client], daemon=True).start()
            copy(client, target)
            return
        client.close()

    def close(self):
        # Only this wakes the thread that accepts.
        self.socket.shutdown(socket.SHUT_RDWR)
        self.socket.close()


def copy(source, destination):
    try:
        while data := source.recv(65536):
            destination.sendall(data)
        destination.shutdown(socket.SHUT_WR)
    except OSError:
        destination.close()


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def answer(self):
        length = int(self.headers.get("content-length", 0))
        body = json.loads(self.rfile.read(length) or b"null")
        if self.headers.get("authorization") != f"Bearer {self.server.cloud.options.token}":
            return 401, {"error": "wrong token"}
        with LOCK:
            return self.act(self.server.cloud, self.path.strip("/").split("/"), body)

    def act(self, cloud, path, body):
        match self.command, path:
            case "GET", ["machines"]:
                return 200, list(cloud.machines.values())
            case "DELETE", ["machines", name]:
                cloud.remove(name)
            case "GET", ["pools"]:
                return 200, list(cloud.pools.values())
            case "PUT", ["pools", name] if name in cloud.pools:
                cloud.grow(cloud.pools[name], body["size"])
            case "PUT", ["load-balancers", name]:
                return 200, {"address": cloud.balance(name, body["ports"])}
            case "DELETE", ["load-balancers", name]:
                for listener in cloud.balancers.pop(name, {"listeners": {}})["listeners"].values():
                    listener.close()
            case "GET", ["routes"]:
                return 200, cloud.routes
            case "PUT", ["routes"]:
                cloud.routes = body
            case _:
                return 404, {"error": "not found"}
        return 200, None

    def do_GET(self):
        status, answer = self.answer()
        content = b"" if answer is None else json.dumps(answer).encode()
        self.send_response(status)
        self.send_header("content-length", str(len(content)))
        self.end_headers()
        self.wfile.write(content)

    do_PUT = do_DELETE = do_GET

    def log_message(self, format, *arguments):
        if self.command != "GET":
            super().log_message(format, *arguments)


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--port", type=int, default=8090, help="port of the API on 127.0.0.1")
    parser.add_argument("--token", default="sesame", help="token that clients must send")
    parser.add_argument("--boot", help="shell command that starts the machine $NAME with $CPUS and $MEMORY")
    options = parser.parse_args()
    server = ThreadingHTTPServer(("127.0.0.1", options.port), Handler)
    server.cloud = Cloud(options)
    print(f"the API is at http://127.0.0.1:{server.server_port}", flush=True)
    server.serve_forever()


if __name__ == "__main__":
    main()
