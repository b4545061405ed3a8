"""A mutating admission webhook that applies one JSON patch to every object that it is sent."""

import base64
import json
import sys
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

from stressor.lab.write_webhook import ReviewServer


class PatchServer(ReviewServer):
    """With `spares_dry_runs`, only objects that will be stored are changed."""

    def __init__(
        self,
        address: tuple[str, int],
        key_pair: Path,
        patch: Sequence[Mapping[str, Any]],
        *,
        spares_dry_runs: bool = False,
    ) -> None:
        super().__init__(address, key_pair)
        self._encoded_patch = base64.b64encode(json.dumps(patch).encode()).decode()
        self._spares_dry_runs = spares_dry_runs

    def build_response(
        self, request: Mapping[str, Any], source: str, has_client_gone: Callable[[], bool]
    ) -> dict[str, Any]:
        if self._spares_dry_runs and request.get("dryRun"):
            return {"allowed": True}
        return {"allowed": True, "patchType": "JSONPatch", "patch": self._encoded_patch}


if __name__ == "__main__":
    listen_address, port, key_pair_file, patch_json = sys.argv[1:]
    PatchServer((listen_address, int(port)), Path(key_pair_file), json.loads(patch_json)).serve_forever()
