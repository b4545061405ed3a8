"""A real HTTP service on loopback, and a lab whose inventory has a health check for it."""

import os
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field, replace

import yaml

from tests.support.http_recorder import build_response, serve_recorder

SECRET = "planted-7c1e90b4"
"""It is the token, the query string and the response's body."""


@dataclass
class Service:
    """`find_status` takes the number of requests so far. None makes the request hang."""

    find_status: object = lambda count: 200
    _server: ExitStack = field(default_factory=ExitStack)

    def start(self):
        return self._server.enter_context(serve_recorder(self._respond)).url

    def close(self):
        self._server.close()

    def _respond(self, server, request):
        status = self.find_status(len(server.requests)) if request.authorization == f"Bearer {SECRET}" else 401
        if status is None:
            server.closing.wait(60)
            return b""
        return build_response(status, SECRET.encode(), "Connection: keep-alive")


@contextmanager
def watch_service(lab, folder, service):
    """Yield the lab with the health check `shop`. The server closes each connection, although it offers to keep it."""
    inventory = yaml.safe_load(lab.inventory_path.read_text())
    check = {"url": f"{service.start()}/healthz?key={SECRET}", "token_env": "SHOP_TOKEN"}
    inventory["all"]["vars"]["stressor_health_checks"] = {"shop": check}
    (folder / "inventory.yaml").write_text(yaml.safe_dump(inventory, sort_keys=False))
    os.environ["SHOP_TOKEN"] = SECRET
    try:
        yield replace(lab, inventory_path=folder / "inventory.yaml")
    finally:
        del os.environ["SHOP_TOKEN"]
        service.close()
