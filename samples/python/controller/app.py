"""Gives each namespace with a label a NetworkPolicy that refuses connections from other namespaces."""

import json

import wit
from wit.imports.bireme.controller_v1 import settings
from wit.imports.bireme.controller_v1.objects import Object
from wit.imports.bireme.controller_v1.types import Change_Apply, Change_Delete, Declaration, Outcome, OwnedObject

POLICIES = "networkpolicies.networking.k8s.io"


@wit.guest
class Plugin(wit.WorldExports):
    def declare(self) -> Declaration:
        return Declaration("namespaces", [POLICIES], [], False)

    def reconcile(self, object: Object, owned: list[Object], read: list[Object]) -> Outcome:
        label = settings.get("label") or "isolated"
        # In a JSON pointer, the slash in a key such as app.kubernetes.io/name is written as ~1.
        if object.text("/metadata/labels/" + label.replace("/", "~1")) is None:
            return Outcome([Change_Delete(index) for index in range(len(owned))], None)
        policy = {
            "apiVersion": "networking.k8s.io/v1",
            "kind": "NetworkPolicy",
            "metadata": {"name": "isolated", "namespace": object.text("/metadata/name")},
            "spec": {"podSelector": {}, "ingress": [{"from": [{"podSelector": {}}]}], "policyTypes": ["Ingress"]},
        }
        return Outcome([Change_Apply(OwnedObject(POLICIES, json.dumps(policy)))], None)

    # The declaration says that there is nothing to clean up.
    def clean_up(self, object: Object, owned: list[Object], read: list[Object]) -> Outcome:
        return Outcome([], None)
