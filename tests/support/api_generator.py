"""Run a generator pod's real script against a loopback HTTPS server that records its requests."""

import json
import shutil
import ssl
import subprocess
import threading
import time
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from stressor.measure.workloads.api_distributed import parse, spec
from tests.support.certificates import write_certificate

TOKEN = "t" * 1000
PROGRAMS = ("cat", "date", "seq", "mktemp", "sh")


class RecordingServer(ThreadingHTTPServer):
    """Each write takes `write_s`. `overlaps` counts the writes to an object that already had one in flight."""

    request_queue_size = 256

    def __init__(self, key_pair, write_s):
        super().__init__(("127.0.0.1", 0), RecordingHandler)
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(key_pair)
        self.socket = tls.wrap_socket(self.socket, server_side=True, do_handshake_on_connect=False)
        self.write_s, self.lock = write_s, threading.Lock()
        self.reads, self.writes, self.busy, self.overlaps = [], [], set(), 0


class RecordingHandler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def handle(self):
        with suppress(OSError):
            super().handle()

    def do_GET(self):
        self.server.reads.append(self.path)
        self.answer(200)

    def do_PATCH(self):
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        with self.server.lock:
            is_new = all(path != self.path for path, _ in self.server.writes)
            self.server.writes.append((self.path, body))
            self.server.overlaps += self.path in self.server.busy
            self.server.busy.add(self.path)
        time.sleep(self.server.write_s)
        self.server.busy.discard(self.path)
        is_apply = self.headers["Content-Type"] == "application/apply-patch+yaml"
        self.answer((201 if is_new else 200) if is_apply else 415)

    def answer(self, status):
        self.send_response_only(status if self.headers["Authorization"] == f"Bearer {TOKEN}" else 401)
        self.send_header("Content-Length", "0")
        self.end_headers()


@contextmanager
def serve_requests(folder, write_s=0.0, server_type=RecordingServer, name="127.0.0.1"):
    with server_type(write_certificate(folder / "ca.crt", "CN=api", 600, name), write_s) as server:
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        try:
            yield server
        finally:
            server.shutdown()


def run_generator(vegeta, folder, port, params, hold_s, **variables):
    """Return the pod's result and its totals. `folder` stands in for the service account and for /dev/shm."""
    (folder / "token").write_text(TOKEN)
    (folder / "namespace").write_text("ns")
    (folder / "vegeta").symlink_to(vegeta)
    for program in PROGRAMS:
        (folder / program).symlink_to(shutil.which(program))
    _, option, script, *arguments = spec.build_command({"servers": f"https://127.0.0.1:{port}", **params}, hold_s)
    for path in ("/dev/shm", "/var/run/secrets/kubernetes.io/serviceaccount"):
        script, *arguments = (text.replace(path, str(folder)) for text in (script, *arguments))
    argv = (shutil.which("dash"), option, script, *arguments)
    env = {"PATH": str(folder), **variables}
    done = subprocess.run(argv, env=env, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    result = parse.parse_result(done.stdout, done.returncode, hold_s, "n")
    return result, parse.add_up_pods([result]).metrics
