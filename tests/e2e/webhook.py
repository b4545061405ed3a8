"""A real mutating admission webhook that patches the Jobs or pods of runs."""

import base64
import json
import socket
import ssl
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer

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
_RESOURCES = {"jobs": ("batch", PATCH), "pods": ("", UNMARK)}


class _PatchHandler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        review = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        changes = self.server.changes
        patch = {"patchType": "JSONPatch", "patch": _encode_base64(json.dumps(changes))}
        if changes is UNMARK and review["request"].get("dryRun"):
            # Otherwise the run would stop before it creates a pod.
            patch = {}
        review["response"] = {"uid": review.pop("request")["uid"], "allowed": True, **patch}
        body = json.dumps(review).encode()
        self.send_response_only(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


@contextmanager
def serve_mutating_webhook(lab_setup: LabSetup, resource: str = "jobs", changes=None) -> Iterator[None]:
    """Apply the JSON patch `changes`. By default, remove Jobs' deadline and make them restart, or unmark pods."""
    with socket.socket(type=socket.SOCK_DGRAM) as probe:
        probe.connect((lab_setup.get_group("control_plane")["node1"]["ansible_host"], 9))
        local_address = probe.getsockname()[0]
    certificate_path, tls = (
        write_certificate(lab_setup.folder / "hook", "CN=hook", 900, local_address),
        ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER),
    )
    tls.load_cert_chain(certificate_path)
    with HTTPServer((local_address, 0), _PatchHandler) as server:
        server.changes = changes or _RESOURCES[resource][1]
        server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        hook = _render_webhook_config(
            f"https://{local_address}:{server.server_port}", certificate_path.read_text(), resource
        )
        lab_setup.kubectl("apply", "-f", "-", stdin=hook)
        try:
            yield
        finally:
            lab_setup.kubectl("delete", "-f", "-", stdin=hook)
            server.shutdown()


def _render_webhook_config(url: str, trusted: str, resource: str) -> str:
    rule = {"apiGroups": [_RESOURCES[resource][0]], "apiVersions": ["v1"], "resources": [resource]}
    hook = {
        "name": "rewriting.stressor.invalid",
        "clientConfig": {"url": url, "caBundle": _encode_base64(trusted)},
        "rules": [{**rule, "operations": ["CREATE"]}],
        "objectSelector": {"matchLabels": {"app.kubernetes.io/name": "stressor"}},
        "sideEffects": "None",
        "failurePolicy": "Ignore",
        "admissionReviewVersions": ["v1"],
    }
    head = {"apiVersion": "admissionregistration.k8s.io/v1", "kind": "MutatingWebhookConfiguration"}
    return json.dumps({**head, "metadata": {"name": "rewriting"}, "webhooks": [hook]})


def _encode_base64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()
