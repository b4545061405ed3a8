"""An imitation of Rancher's cluster proxy: it checks its own token, strips a path prefix and logs in upstream."""

import hmac
import ssl
import sys
from http import HTTPStatus
from http.client import HTTPException, HTTPResponse, HTTPSConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from stressor.access.net.tls import create_verifying_context
from stressor.lab.paths import API_PORT

PATH_PREFIX = "/k8s/clusters/c-m-lab"
SERVER_FILE, TOKEN_FILE = "proxy.pem", "proxy-token"
UPSTREAM_CA_FILE, UPSTREAM_LOGIN_FILE = "upstream-ca.crt", "upstream-login.pem"
_IDLE_LIMIT_S = 120.0
_REQUEST_HEADERS = ("Accept", "Accept-Encoding", "Content-Type", "User-Agent")
_RESPONSE_HEADERS = ("Content-Encoding", "Content-Type", "Retry-After", "Warning")


class ProxyServer(ThreadingHTTPServer):
    """Forwards to one API server, with the files in `folder`."""

    request_queue_size = 64

    def __init__(self, folder: Path, address: tuple[str, int], upstream: tuple[str, int]) -> None:
        super().__init__(address, _ProxyHandler)
        self.upstream = upstream
        self.authorization = f"Bearer {(folder / TOKEN_FILE).read_text()}".encode()
        self.upstream_tls = create_verifying_context((folder / UPSTREAM_CA_FILE).read_bytes())
        self.upstream_tls.load_cert_chain(folder / UPSTREAM_LOGIN_FILE)
        server_tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        server_tls.load_cert_chain(folder / SERVER_FILE)
        # The handshake happens in the connection's thread, so that a silent client blocks no other.
        self.socket = server_tls.wrap_socket(self.socket, server_side=True, do_handshake_on_connect=False)


class _ProxyHandler(BaseHTTPRequestHandler):
    server: ProxyServer
    protocol_version = "HTTP/1.1"
    timeout = _IDLE_LIMIT_S
    disable_nagle_algorithm = True

    def handle(self) -> None:
        self._upstream = HTTPSConnection(*self.server.upstream, timeout=_IDLE_LIMIT_S, context=self.server.upstream_tls)
        try:
            super().handle()
        except (OSError, HTTPException) as error:
            self.log_error("connection ended: %r", error)
        finally:
            self._upstream.close()

    def forward_request(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if not hmac.compare_digest(self.headers.get("Authorization", "").encode(), self.server.authorization):
            self.send_error(HTTPStatus.UNAUTHORIZED)
            return
        if not self.path.startswith(f"{PATH_PREFIX}/"):
            self.send_error(HTTPStatus.NOT_FOUND)
            return
        headers = {name: self.headers[name] for name in _REQUEST_HEADERS if name in self.headers}
        try:
            self._upstream.request(self.command, self.path.removeprefix(PATH_PREFIX), body or None, headers)
            response = self._upstream.getresponse()
        except (OSError, HTTPException) as error:
            self.send_error(HTTPStatus.BAD_GATEWAY, explain=repr(error))
            return
        self._stream_response(response)

    do_GET = do_POST = do_PUT = do_PATCH = do_DELETE = forward_request  # noqa: N815

    def _stream_response(self, response: HTTPResponse) -> None:
        self.send_response(response.status)
        for name in _RESPONSE_HEADERS:
            for value in response.headers.get_all(name, ()):
                self.send_header(name, value)
        self.send_header("Transfer-Encoding", "chunked")
        self.end_headers()
        while chunk := response.read1(1 << 16):
            self.wfile.write(b"%x\r\n%s\r\n" % (len(chunk), chunk))
        response.close()
        self.wfile.write(b"0\r\n\r\n")


if __name__ == "__main__":
    folder_name, listen_address, listen_port, upstream_address = sys.argv[1:]
    ProxyServer(Path(folder_name), (listen_address, int(listen_port)), (upstream_address, API_PORT)).serve_forever()
