import time
from collections.abc import Iterator
from typing import Any

from stressor.errors import KubeError
from stressor.kube import facts
from stressor.kube.base import KubeRefused
from stressor.kube.transport import KubeRequest, KubeTransport, parse_response

PAGE_SIZE = 500
POLL_S = 0.2
GONE, CONFLICT, NOT_FOUND = 410, 409, 404


class RequestBudget:
    """A deadline shared by all requests of one operation."""

    def __init__(self, operation: str, deadline_s: float) -> None:
        self.operation = operation
        self.deadline_s = deadline_s
        self._end_s = time.monotonic() + deadline_s

    def get_remaining_s(self) -> float:
        """Return the remaining seconds. Raises KubeError if the deadline has passed."""
        remaining_s = self._end_s - time.monotonic()
        if remaining_s <= 0:
            raise KubeError(f"{self.operation}: did not finish within {self.deadline_s:g} s")
        return remaining_s

    def wait_for_next_poll(self) -> bool:
        """Sleep for one poll interval. Return False if the deadline would pass first."""
        if self._end_s - time.monotonic() <= POLL_S:
            return False
        time.sleep(POLL_S)
        return True


class ApiReader:
    """Reads objects and paginated lists over a transport. Thread-safe."""

    def __init__(self, transport: KubeTransport) -> None:
        self._transport = transport

    def _request_json(self, request: KubeRequest, budget: RequestBudget) -> dict[str, Any]:
        response = self._transport.send(request, deadline_s=budget.get_remaining_s())
        return parse_response(request, response, deadline_s=budget.deadline_s)

    def _list_items(self, path: str, selector: str, budget: RequestBudget, *, fields: str = "") -> list[dict[str, Any]]:
        """List all items. Restarts once if the continue token expires."""
        try:
            return list(self._iter_items(path, selector, fields, budget))
        except KubeRefused as error:
            if error.status != GONE:
                raise
        return list(self._iter_items(path, selector, fields, budget))

    def _iter_items(self, path: str, selector: str, fields: str, budget: RequestBudget) -> Iterator[dict[str, Any]]:
        selectors = {"labelSelector": selector, "fieldSelector": fields}
        query = {"limit": str(PAGE_SIZE)} | {key: text for key, text in selectors.items() if text}
        while True:
            page = self._request_json(KubeRequest("GET", path, query), budget)
            # An empty list may have `items: null`, which the shape check has removed.
            if "items" not in page and not page.get("kind", "").endswith("List"):
                raise KubeError(f"{budget.operation}: the response from {path} is not a list")
            yield from page.get("items") or []
            continue_token = facts.get_metadata(page).get("continue")
            if not continue_token:
                return
            query = {**query, "continue": continue_token}
