"""A real mutating admission webhook that patches the Jobs or pods of runs."""

import json
import threading
from collections.abc import Iterator
from contextlib import contextmanager

from stressor.lab.admission import build_create_rule, build_webhook_configuration
from stressor.lab.patch_webhook import PatchServer
from stressor.lab.paths import CONTROL_ADDRESS
from tests.e2e.misconfigurations import LabSetup
from tests.support.certificates import write_certificate

PATCH = [
    {"op": "remove", "path": "/spec/activeDeadlineSeconds"},
    {"op": "replace", "path": "/spec/template/spec/restartPolicy", "value": "OnFailure"},
]
UNMARK = [
    {"op": "remove", "path": "/spec/containers/0/env"},
    {"op": "remove", "path": "/spec/containers/0/volumeMounts"},
    # The entry point refuses to start without STRESSOR_RUN.
    {"op": "replace", "path": "/spec/containers/0/command", "value": ["sleep", "171"]},
]
ONLY_RUNS = {"objectSelector": {"matchLabels": {"app.kubernetes.io/name": "stressor"}}}
_RESOURCES = {"jobs": ("batch", PATCH), "pods": ("", UNMARK)}


@contextmanager
def serve_mutating_webhook(lab_setup: LabSetup, resource: str = "jobs", changes=None) -> Iterator[None]:
    """Apply the JSON patch `changes`. By default, remove Jobs' deadline and make them restart, or unmark pods."""
    group, default_changes = _RESOURCES[resource]
    changes = changes or default_changes
    key_pair = write_certificate(lab_setup.folder / "hook", "CN=hook", 900, CONTROL_ADDRESS)
    # If its dry run lost the marks, the run would stop before it creates a pod.
    with PatchServer((CONTROL_ADDRESS, 0), key_pair, changes, spares_dry_runs=changes is UNMARK) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        url = f"https://{CONTROL_ADDRESS}:{server.server_port}"
        settings = {"rules": [build_create_rule((group,), (resource,))], "failurePolicy": "Ignore", **ONLY_RUNS}
        configuration = build_webhook_configuration(
            "MutatingWebhookConfiguration", "rewriting.stressor.invalid", url, key_pair.read_text(), settings
        )
        lab_setup.kubectl("apply", "-f", "-", stdin=json.dumps(configuration))
        try:
            yield
        finally:
            lab_setup.kubectl("delete", "-f", "-", stdin=json.dumps(configuration))
            server.shutdown()
