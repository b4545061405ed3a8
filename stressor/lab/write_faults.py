"""Faults that make API writes slow or fail while every health check stays green. Each is an admission webhook."""

import json
import sys
from collections.abc import Sequence
from pathlib import Path

from stressor.base.common.polling import poll_while
from stressor.lab import cluster
from stressor.lab.access.certificates import create_authority, issue_certificate
from stressor.lab.admission import build_webhook_configuration
from stressor.lab.errors import LabError, LabRefused
from stressor.lab.fault_names import LabFault
from stressor.lab.launch import kill_recorded, launch_recorded
from stressor.lab.paths import CONTROL_ADDRESS, LabHost, LabPaths
from stressor.lab.state import LabState, is_alive, write_atomic
from stressor.lab.write_webhook import WriteRule

WRITE_FAULTS = frozenset({LabFault.WEBHOOK, LabFault.ERRORS, LabFault.DELAY, LabFault.OUTAGE, LabFault.WRITERATE})
WEBHOOK_TIMEOUT_S = 10
"""Kubernetes' default."""
ERROR_EVERY = 20
DEFAULT_DELAY_MS, DEFAULT_OUTAGE_MS = 2000.0, 15_000.0
_PROCESS_LIMIT_S = 20.0
_KIND = "ValidatingWebhookConfiguration"


def build_rule(fault: LabFault, hosts: Sequence[LabHost], time_ms: float | None, limit: float | None) -> WriteRule:
    """Raises LabRefused if the fault takes no time."""
    addresses = [host.address for host in hosts]
    if fault is LabFault.DELAY:
        return WriteRule(addresses, delay_s=(DEFAULT_DELAY_MS if time_ms is None else time_ms) / 1000)
    if fault is LabFault.OUTAGE:
        return WriteRule(addresses, reject_every=1, for_s=(DEFAULT_OUTAGE_MS if time_ms is None else time_ms) / 1000)
    if time_ms is not None:
        raise LabRefused(f"--ms applies to spindle, delay and outage, not to {fault}")
    if fault is LabFault.WRITERATE:
        return WriteRule(addresses, writes_per_s=limit)
    if fault is LabFault.ERRORS:
        return WriteRule(addresses, reject_every=ERROR_EVERY)
    return WriteRule(addresses, delay_s=WEBHOOK_TIMEOUT_S + 1)


def add_webhook(state: LabState, paths: LabPaths, fault: LabFault, rule: WriteRule) -> None:
    """Start the fault's webhook and register it. Raises LabError."""
    name = _get_name(fault)
    authority = create_authority(name)
    key_pair = issue_certificate(authority, CONTROL_ADDRESS)
    key_file, port_file, log = paths.keys / f"{name}.pem", paths.logs / f"{name}.port", paths.logs / f"{name}.log"
    write_atomic(key_file, key_pair.certificate + key_pair.key, 0o600)
    write_atomic(port_file, "")
    # As a script that needs only the standard library, it starts however stressor is installed.
    script = Path(__file__).with_name("write_webhook.py")
    argv = [sys.executable, "-I", str(script), CONTROL_ADDRESS, str(key_file), str(port_file), json.dumps(rule)]
    process = launch_recorded(state, name, argv, log)
    poll_while(lambda: is_alive(process) and not port_file.read_text(), _PROCESS_LIMIT_S, 0.05)
    if not (port := port_file.read_text()):
        raise LabError(f"the webhook did not start: see {log}")
    configuration = _build_configuration(name, f"https://{CONTROL_ADDRESS}:{port}/", authority.certificate)
    cluster.run_kubectl(paths, _get_kubectl(state), "create", "--validate=false", "--filename=-", stdin=configuration)


def remove_webhook(state: LabState, paths: LabPaths, fault: LabFault) -> None:
    """Idempotent. The registration goes first, because writes fail while it names a dead webhook."""
    name = _get_name(fault)
    cluster.run_kubectl(paths, _get_kubectl(state), "delete", _KIND, name, "--ignore-not-found")
    kill_recorded(state, name)


def _get_name(fault: LabFault) -> str:
    return f"{fault}.lab.invalid"


def _get_kubectl(state: LabState) -> Path:
    return Path(state.record.facts["programs"]["kubectl"])


def _build_configuration(name: str, url: str, authority_pem: str) -> str:
    # Leases and status updates are spared, so that nodes stay Ready and controllers keep their leader.
    rule = {
        "apiGroups": ["", "apps", "batch"],
        "apiVersions": ["v1"],
        "resources": ["*"],
        "operations": ["CREATE", "UPDATE"],
    }
    settings = {"rules": [rule], "failurePolicy": "Fail", "timeoutSeconds": WEBHOOK_TIMEOUT_S}
    return json.dumps(build_webhook_configuration(_KIND, name, url, authority_pem, settings))
