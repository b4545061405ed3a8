"""Request each of the inventory's health checks, as a run will."""

import time
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from stressor.base.common.checks import Check, CheckFinding
from stressor.base.common.concurrency import Deadline, DeadlineExceeded, TimedCall
from stressor.base.common.units import format_duration
from stressor.base.model.hosts import HealthCheck
from stressor.engine.signals.health_reader import HealthReader, build_health_reader
from stressor.engine.signals.sampler import SCRAPE_PERIOD_S

NAME = "health-check"
REQUEST_COUNT = 6
"""At a run's rate, they span the 5 s of failures that stop a run."""
_CHECK = Check(NAME)
_OR_ACCEPT = f"or run without health checks: --accept '{NAME}=REASON'"


def check_services(checks: Sequence[HealthCheck], env: Mapping[str, str]) -> tuple[CheckFinding, ...]:
    if not checks:
        return (_CHECK.skip("the inventory lists no health checks"),)
    with ThreadPoolExecutor(max_workers=len(checks), thread_name_prefix="health") as pool:
        return tuple(pool.map(partial(_check_service, env=env), checks))


def _check_service(check: HealthCheck, env: Mapping[str, str]) -> CheckFinding:
    try:
        reader = build_health_reader(check, env)
    except ValueError as error:
        remedy = f"correct it in `stressor_health_checks`, {_OR_ACCEPT}"
        return _CHECK.fail(f"{check.name}: {error}", remedy, code="health-check-unusable")
    with ThreadPoolExecutor(max_workers=REQUEST_COUNT, thread_name_prefix="health") as pool:
        findings = list(pool.map(partial(_send_request, reader), range(REQUEST_COUNT)))
    failures = [finding for finding in findings if finding.code]
    if len(failures) in (0, REQUEST_COUNT):
        return findings[-1]
    # Not a refusal: its only way out would be a run without any health check.
    text = f"{len(failures)} of {REQUEST_COUNT} requests failed at a run's rate of one a second: {failures[-1].text}"
    remedy = f"check the rate limit and log of {check.url}: such failures fail a soak, and end the trials of a search"
    return _CHECK.warn(text, remedy, code="health-check-unsteady")


def _send_request(reader: HealthReader, turn: int) -> CheckFinding:
    """Send the request in its own second, even if the previous one is still waiting."""
    time.sleep(turn * SCRAPE_PERIOD_S)
    check = reader.check
    remedy = f"check {check.url}, and its `ca_file`, token and `timeout` in the inventory, {_OR_ACCEPT}"
    try:
        result, status, latency = TimedCall(partial(reader.read, 0.0)).wait(Deadline.after(check.timeout_s))
    except DeadlineExceeded:
        text = f"{check.name} did not respond within {check.timeout_s:g} s; its name lookup may be slow"
        return _CHECK.fail(text, remedy, code="health-check-failing")
    if result.value == 1.0:
        return _CHECK.ok(f"{check.name} answered in {format_duration(latency.value or 0.0)}")
    if status.value is not None and 300 <= status.value < 400:
        # The target is not shown: a login page's address may carry a secret.
        text = f"{result.detail}, and redirects are not followed"
        return _CHECK.fail(text, f"set its `url` to the final address, {_OR_ACCEPT}", code="health-check-redirect")
    return _CHECK.fail(result.detail, remedy, code="health-check-failing")
