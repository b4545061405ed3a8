"""A real mutating admission webhook that patches the Jobs or pods of runs."""

import base64
import json
import socket
import ssl
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer

from tests.certificates import certificate
from tests.lab.broken import Site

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


class _Patching(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        review = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        _, changes = _RESOURCES[review["request"]["resource"]["resource"]]
        patch = {"patchType": "JSONPatch", "patch": _packed(json.dumps(changes))}
        review["response"] = {"uid": review.pop("request")["uid"], "allowed": True, **patch}
        body = json.dumps(review).encode()
        self.send_response_only(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


@contextmanager
def rewriting(site: Site, resource: str = "jobs") -> Iterator[None]:
    """Remove Jobs' deadline and make them restart, or remove both marks from pods."""
    with socket.socket(type=socket.SOCK_DGRAM) as way:
        way.connect((site.group("control_plane")["node1"]["ansible_host"], 9))
        here = way.getsockname()[0]
    own, tls = (
        certificate(site.folder / "hook", "CN=hook", 900, here),
        ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER),
    )
    tls.load_cert_chain(own)
    with HTTPServer((here, 0), _Patching) as server:
        server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        hook = _configuration(f"https://{here}:{server.server_port}", own.read_text(), resource)
        site.kubectl("apply", "-f", "-", stdin=hook)
        try:
            yield
        finally:
            site.kubectl("delete", "-f", "-", stdin=hook)
            server.shutdown()


def _configuration(url: str, trusted: str, resource: str) -> str:
    rule = {"apiGroups": [_RESOURCES[resource][0]], "apiVersions": ["v1"], "resources": [resource]}
    hook = {
        "name": "rewriting.stressor.invalid",
        "clientConfig": {"url": url, "caBundle": _packed(trusted)},
        "rules": [{**rule, "operations": ["CREATE"]}],
        "objectSelector": {"matchLabels": {"app.kubernetes.io/name": "stressor"}},
        "sideEffects": "None",
        "failurePolicy": "Ignore",
        "admissionReviewVersions": ["v1"],
    }
    head = {"apiVersion": "admissionregistration.k8s.io/v1", "kind": "MutatingWebhookConfiguration"}
    return json.dumps({**head, "metadata": {"name": "rewriting"}, "webhooks": [hook]})


def _packed(text: str) -> str:
    return base64.b64encode(text.encode()).decode()
