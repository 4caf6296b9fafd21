"""Connects a cluster with the simulated cloud of Bireme's samples, whose API is JSON over HTTP."""

import json

import wit
from componentize_py_types import Err
from wit.imports.bireme.cloud_v1 import http, settings
from wit.imports.bireme.cloud_v1.types import Endpoint_ProxyIp, Instance, LoadBalancer, Node, Pool


def ask(method, path, body=None):
    """Sends a request to the API, and returns its answer."""
    headers = [("authorization", f"Bearer {settings.get('token') or ''}")]
    content = b"" if body is None else json.dumps(body).encode()
    response = http.send(http.Request(method, (settings.get("url") or "") + path, headers, content))
    if response.status // 100 != 2:
        raise Err(f"{method} {path}: {response.status} {response.body.decode(errors='replace')}")
    return json.loads(response.body or b"null")


def instance(machine) -> Instance:
    place = (machine["size"], machine["region"], machine["zone"])
    return Instance(machine["id"], *place, [], machine["pool"], machine["stopped"])


@wit.guest
class Plugin(wit.WorldExports):
    def find_instances(self, nodes: list[Node]) -> list[Instance | None]:
        machines = ask("GET", "/machines")
        known = {machine["id"]: machine for machine in machines}
        named = {machine["name"]: machine for machine in machines}
        found = [known.get(node.instance_id) if node.instance_id else named.get(node.name) for node in nodes]
        return [machine and instance(machine) for machine in found]

    def set_load_balancer(self, wanted: LoadBalancer):
        addresses = [node.addresses[0] for node in wanted.nodes if node.addresses]
        ports = {port.port: [f"{address}:{port.node_port}" for address in addresses] for port in wanted.ports}
        answer = ask("PUT", f"/load-balancers/{wanted.name}", {"service": wanted.service, "ports": ports})
        return [Endpoint_ProxyIp(answer["address"])]

    def remove_load_balancer(self, name: str) -> None:
        ask("DELETE", f"/load-balancers/{name}")

    def set_routes(self, nodes: list[Node]) -> None:
        ask("PUT", "/routes", {node.name: node.pod_ranges for node in nodes})

    def list_pools(self) -> list[Pool]:
        def describe(pool) -> Pool:
            allocatable = {"cpu": pool["cpus"], "memory": f"{pool['memory']}Gi", "pods": 110}
            labels = {"node.kubernetes.io/instance-type": pool["name"]}
            node = json.dumps({"metadata": {"labels": labels}, "status": {"allocatable": allocatable}})
            return Pool(pool["name"], pool["size"], pool["min"], pool["max"], node)

        return [describe(pool) for pool in ask("GET", "/pools")]

    def grow_pool(self, name: str, size: int) -> None:
        ask("PUT", f"/pools/{name}", {"size": size})

    def remove_machine(self, node: Node) -> None:
        ask("DELETE", f"/machines/{node.name}")
