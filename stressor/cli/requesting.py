from collections.abc import Callable
from contextlib import closing
from functools import partial

from stressor.cli.giving_back import Note
from stressor.engine.api_clients import Line as Client
from stressor.engine.api_load import PAGE_S, ApiLoads
from stressor.engine.clock import Clock
from stressor.engine.loop import EventQueue
from stressor.kube.client import get_auth_headers
from stressor.kube.load import Line
from stressor.kube.login import KubeLogin
from stressor.kube.metrics import stream_metrics
from stressor.kube.readyz import load_credentials
from stressor.model import Inventory, Plan
from stressor.probes import api_requests
from stressor.probes.api_requests import ApiPage


def api_loads(
    plan: Plan, inventory: Inventory, login: KubeLogin, clock: Clock, events: EventQueue, note: Note
) -> ApiLoads:
    """Build the driver, which connects to each API server directly. Raise KubeError for unusable credentials."""
    known = load_credentials(login)

    def url(node: str) -> str:
        return inventory.host(node).apiserver_url or ""

    def lines(node: str) -> Callable[[], Client]:
        return partial(Line, url(node), known, get_auth_headers(login))

    def page(node: str) -> ApiPage | str:
        with closing(stream_metrics(url(node), known, PAGE_S)) as found:
            return api_requests.parse(found)

    return ApiLoads(plan, clock, events, lines, page, note)
