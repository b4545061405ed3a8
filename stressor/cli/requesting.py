"""API load with its adapters: each API server is asked itself, as it is for /readyz."""

from collections.abc import Callable
from contextlib import closing
from functools import partial

from stressor.cli.giving_back import Note
from stressor.engine.api_clients import Line as Client
from stressor.engine.api_load import PAGE_S, ApiLoads
from stressor.engine.clock import Clock
from stressor.engine.loop import EventQueue
from stressor.kube.client import headers
from stressor.kube.load import Line
from stressor.kube.login import Login
from stressor.kube.metrics import metrics
from stressor.kube.readyz import credentials
from stressor.model import Inventory, Plan
from stressor.probes import api_requests
from stressor.probes.api_requests import ApiPage


def api_loads(plan: Plan, inventory: Inventory, login: Login, clock: Clock, events: EventQueue, note: Note) -> ApiLoads:
    """What carries out the API load of a plan, if it has any. Raises KubeError for a login that
    cannot be used."""
    known = credentials(login)

    def url(node: str) -> str:
        return inventory.host(node).apiserver_url or ""

    def lines(node: str) -> Callable[[], Client]:
        return partial(Line, url(node), known, headers(login))

    def page(node: str) -> ApiPage | str:
        with closing(metrics(url(node), known, PAGE_S)) as found:
            return api_requests.parse(found)

    return ApiLoads(plan, clock, events, lines, page, note)
