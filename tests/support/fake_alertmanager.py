"""A fake Alertmanager that keeps its silences in a list."""

import json
from dataclasses import dataclass, field
from typing import Any

from tests.support.http_recorder import HttpRecorder, RecordedRequest, build_response


@dataclass
class FakeAlertmanager:
    """Records the silences that were created and the IDs of those that were expired."""

    version: str = "0.25.0"
    silences: list[dict[str, Any]] = field(default_factory=list)
    expired_ids: list[str] = field(default_factory=list)

    def handle_request(self, _: HttpRecorder, request: RecordedRequest) -> bytes:
        if request.method == "DELETE":
            self.expired_ids.append(request.path.rpartition("/")[2])
            return build_response(200, b"")
        if request.path == "/api/v2/status":
            return build_response(200, json.dumps({"versionInfo": {"version": self.version}}).encode())
        self.silences.append(request.json)
        return build_response(200, json.dumps({"silenceID": f"s{len(self.silences)}"}).encode())
