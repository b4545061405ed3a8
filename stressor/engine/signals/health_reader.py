"""Sample the operator's health checks: one GET a second to each URL, on a new connection.

As with /readyz, no answer in time gives no value. It counts as a failed request, and makes the gate stale (I4).
"""

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path

from stressor.access.net.client import NoResponseError, WebClient, create_trust_context, parse_server_url, read_secret
from stressor.access.net.http import is_visible_ascii
from stressor.base.common.concurrency import Deadline
from stressor.base.errors import RemoteError
from stressor.base.model.hosts import HealthCheck
from stressor.base.model.signals import HEALTH_SIGNAL, Sample
from stressor.engine.signals.health_checks import HEALTH_SIGNALS, LATENCY_SIGNAL, STATUS_SIGNAL
from stressor.engine.signals.unknown import build_unknown_samples

THREADS_PER_CHECK = 6
"""A request is then sent every second, even while one waits 5 s for its answer or for a lost DNS packet."""


@dataclass(frozen=True, slots=True)
class HealthReader:
    """Sends the requests of one health check. Several threads may use it."""

    check: HealthCheck
    client: WebClient

    def read(self, at_s: float) -> tuple[Sample, ...]:
        """Return a sample of each of HEALTH_SIGNALS. A name lookup can block the calling thread beyond the limit."""
        client = self._renew_token()
        name, deadline = self.check.name, Deadline.after(self.check.timeout_s)
        try:
            status = client.fetch_status(deadline)
        except NoResponseError as error:
            return build_unknown_samples(HEALTH_SIGNALS, name, at_s, str(error))
        except RemoteError as error:
            failed = Sample(at_s, HEALTH_SIGNAL, name, 0.0, 1, str(error))
            return failed, *build_unknown_samples(HEALTH_SIGNALS[1:], name, at_s, "")
        is_good = 200 <= status < 300
        detail = "" if is_good else f"{name} returned HTTP {status}{client.describe_route()}"
        return (
            Sample(at_s, HEALTH_SIGNAL, name, float(is_good), 1, detail),
            Sample(at_s, STATUS_SIGNAL, name, float(status), 1),
            Sample(at_s, LATENCY_SIGNAL, name, deadline.elapsed_s(), 1),
        )

    def _renew_token(self) -> WebClient:
        """A projected token expires within a soak. While its file cannot be read, the first token is sent."""
        if self.check.token_file is not None:
            with suppress(ValueError):
                return replace(self.client, token=read_secret(Path(self.check.token_file), "token"))
        return self.client


def build_health_reader(check: HealthCheck, env: Mapping[str, str]) -> HealthReader:
    """Raises ValueError if the token or the CA file cannot be read."""
    server = parse_server_url(check.url, "")
    if check.query:
        server = replace(server, path=f"{server.path or '/'}?{check.query}")
    tls = None
    if server.scheme == "https":
        try:
            tls = create_trust_context(None if check.ca_file is None else Path(check.ca_file))
        except ValueError as error:
            raise ValueError(f"`ca_file` {check.ca_file}: {error}") from error
    client = WebClient(check.name, server, tls, _read_token(check, env))
    return HealthReader(check, client.apply_proxy_choice(check.uses_proxy, "add `proxy: true` to its entry"))


def _read_token(check: HealthCheck, env: Mapping[str, str]) -> str:
    """The errors name neither the file nor the variable, because the token itself may stand in their place."""
    if check.token_file is not None:
        try:
            return read_secret(Path(check.token_file), "token")
        except ValueError as error:
            raise ValueError(f"`token_file`: {error}") from error
    if check.token_env is None:
        return ""
    token = env.get(check.token_env, "").strip()
    if not token or not is_visible_ascii(token):
        raise ValueError("the variable that `token_env` names is not set, or is not one ASCII word")
    return token
