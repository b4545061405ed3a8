"""A fake Alertmanager that keeps its silences in a list."""

import json
from dataclasses import dataclass, field
from typing import Any

from tests.inboxes import Inbox, Received, answer


@dataclass
class Alertmanager:
    """Records the silences that were created and the IDs of those that were expired."""

    version: str = "0.25.0"
    silences: list[dict[str, Any]] = field(default_factory=list)
    ended: list[str] = field(default_factory=list)

    def say(self, _: Inbox, got: Received) -> bytes:
        if got.method == "DELETE":
            self.ended.append(got.path.rpartition("/")[2])
            return answer(200, b"")
        if got.path == "/api/v2/status":
            return answer(200, json.dumps({"versionInfo": {"version": self.version}}).encode())
        self.silences.append(got.json)
        return answer(200, json.dumps({"silenceID": f"s{len(self.silences)}"}).encode())
