"""Prefers nodes by a label: the higher its number, the better."""

import wit
from wit.imports.bireme.scheduler_v1 import settings
from wit.imports.bireme.scheduler_v1.types import Declaration, Function, NodeField_Label, Nodes, Refusal, Value


def score(rating: str | None) -> int:
    return min(int(rating), 100) if rating and rating.isdecimal() else 0


@wit.guest
class Plugin(wit.WorldExports):
    def declare(self) -> Declaration:
        label = NodeField_Label(settings.get("label") or "rating")
        return Declaration([Function.SCORE], [label], [], False)

    def score(self, pod: list[Value], nodes: Nodes) -> bytes:
        return bytes(map(score, nodes.columns[0].value))

    # The declaration names neither, so they are never called.
    def filter(self, pod: list[Value], nodes: Nodes) -> list[Refusal]:
        return []

    def order(self, pods: list[list[Value]]) -> list[int]:
        return [0] * len(pods)
