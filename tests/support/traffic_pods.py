"""Run one traffic pod's script beside a mock DNS server and a mock peer, and print its output.

Start it with `unshare --net --mount`: it uses port 53 on loopback, and replaces /etc/resolv.conf.
"""

import socket
import subprocess
import sys
import tempfile
import threading
import time
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from stressor.measure.workloads.service_traffic.script import TRAFFIC_SCRIPT

DURATION_S, GRACE_S, PORT = 11, 4, 8080
NAME = b"\x08stressor\x03run\x03svc\x07example\x03org\x00"


def serve_dns(server: socket.socket, fault: str, address: str) -> None:
    packed = socket.inet_pton(socket.AF_INET6 if ":" in address else socket.AF_INET, address)
    while True:
        query, client = server.recvfrom(512)
        question = query[12:]
        if fault == "dns" or not question.startswith(NAME):
            server.sendto(query[:2] + b"\x81\x82" + query[4:], client)
            continue
        record = b"\xc0\x0c" + question[-4:] + b"\0\0\0\x05\0" + bytes([len(packed)]) + packed
        answer = query[:2] + b"\x81\x80\0\x01\0\x01\0\0\0\0" + question + record
        threading.Timer(0.3 if fault == "slow" else 0, server.sendto, (answer, client)).start()


def serve_peer(fault: str, address: str, left_s: float) -> None:
    """Answer as a pod on 127.0.0.2 and as a Service on 127.0.0.3, from a second after the client's start."""
    start_s = time.monotonic()

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            age_s = time.monotonic() - start_s
            is_service = self.headers["Host"].startswith("127.0.0.3")
            is_broken = {"cut": True, "large": self.path == "/large", "service": is_service}.get(fault, False)
            if fault == "hang" and age_s > 2.5:
                time.sleep(3)  # Longer than the script's timeout of 2 s, as when packets are dropped.
            if is_broken or not 1 < age_s < left_s:
                return
            self.send_response(200)
            self.end_headers()
            self.wfile.write(b"%-12d" % ((left_s - age_s) * 100))

        def log_message(self, *_: object) -> None: ...

    with suppress(OSError):
        ThreadingHTTPServer((address, PORT), Handler).serve_forever()


def main(fault: str) -> None:
    """With `alone` and `ipv6`, the pod is its own peer. Otherwise its httpd is moved to a port that nobody calls."""
    subprocess.run(["busybox", "ip", "link", "set", "lo", "up"], check=True)
    with tempfile.NamedTemporaryFile("w") as resolver:
        resolver.write("search run.svc.example.org svc.example.org\nnameserver 127.0.0.1\noptions ndots:5\n")
        resolver.flush()
        subprocess.run(["mount", "--bind", resolver.name, "/etc/resolv.conf"], check=True)
        script, service, peer = TRAFFIC_SCRIPT, "::1" if fault == "ipv6" else "127.0.0.3", "::1"
        if fault == "alone":
            peer = "127.0.0.2"
        elif fault != "ipv6":
            script, peer = script.replace('httpd -f -p "$port"', "httpd -f -p 8081"), "127.0.0.2"
            left_s = 9 if fault == "early-end" else 60
            threading.Thread(target=serve_peer, args=(fault, "0.0.0.0", left_s), daemon=True).start()
        dns = socket.socket(type=socket.SOCK_DGRAM)
        dns.bind(("127.0.0.1", 53))
        threading.Thread(target=serve_dns, args=(dns, fault, service), daemon=True).start()
        duration_s = DURATION_S + (3 if fault == "early-end" else 0)
        values = (duration_s, GRACE_S, 100, PORT, "stressor", service, peer, f"0={peer}")
        sys.exit(subprocess.run(["busybox", "sh", "-c", script, "traffic", *map(str, values)], check=False).returncode)


if __name__ == "__main__":
    main(sys.argv[1])
