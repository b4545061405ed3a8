from collections.abc import Callable
from contextlib import closing
from functools import partial

from stressor.cli.giving_back import FactRecorder
from stressor.common.clock import Clock
from stressor.controller.events import EventQueue
from stressor.engine.api_clients import ApiConnection as Client
from stressor.engine.api_load import METRICS_TIMEOUT_S, ApiLoadDriver
from stressor.kube.apiserver import load_credentials, stream_metrics
from stressor.kube.client import get_auth_headers
from stressor.kube.load import HttpsApiConnection
from stressor.kube.model import KubeLogin
from stressor.model import Inventory, Plan
from stressor.probes import api_requests
from stressor.probes.api_requests import ApiMetricsScrape


def build_api_driver(
    plan: Plan, inventory: Inventory, login: KubeLogin, clock: Clock, events: EventQueue, record_fact: FactRecorder
) -> ApiLoadDriver:
    """Build the driver, which connects to each API server directly. Raise KubeError for unusable credentials."""
    tls_credentials = load_credentials(login)

    def get_url(node: str) -> str:
        return inventory.get_host(node).apiserver_url or ""

    def make_connector(node: str) -> Callable[[], Client]:
        return partial(HttpsApiConnection, get_url(node), tls_credentials, get_auth_headers(login))

    def fetch_metrics(node: str) -> ApiMetricsScrape | str:
        with closing(stream_metrics(get_url(node), tls_credentials, METRICS_TIMEOUT_S)) as response:
            return api_requests.parse_api_metrics(response)

    return ApiLoadDriver(plan, clock, events, make_connector, fetch_metrics, record_fact)
