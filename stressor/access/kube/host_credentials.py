"""Build health probes from the kubeconfigs that a distribution keeps on a control-plane host.

They are used where an API server does not accept the operator's identity, as behind Rancher. The key stays in memory,
no message quotes a file's content, and the caller gets only a `HealthProbe`.
"""

import base64
import math
import posixpath
from collections.abc import Mapping
from typing import Any
from urllib.parse import urlsplit

from stressor.access.kube.apiserver import HealthProbe
from stressor.access.kube.connection import ApiServerCredentials, ApiTarget
from stressor.access.kube.credentials import StaticSource
from stressor.access.kube.dialers import Dialer
from stressor.access.kube.kubeconfig_parse import InvalidNodeError, convert_to_json, parse_first_document
from stressor.access.kube.model import Credential, KubeLogin
from stressor.access.ssh.base import CommandOutcome, Completed, Remote, Unreachable
from stressor.base.errors import ConfigError, KubeError

HOST_KUBECONFIGS = (
    # The scheduler may read /readyz, but /metrics only if it was granted that.
    "/var/lib/rancher/rke2/server/cred/scheduler.kubeconfig",
    "/var/lib/rancher/k3s/server/cred/scheduler.kubeconfig",
    "/etc/kubernetes/scheduler.conf",  # kubeadm and kubespray
    # Administrators. No distribution ships a weaker identity that may read /metrics.
    "/var/lib/rancher/rke2/server/cred/admin.kubeconfig",
    "/var/lib/rancher/k3s/server/cred/admin.kubeconfig",
    "/etc/rancher/rke2/rke2.yaml",  # also with another data-dir
    "/etc/rancher/k3s/k3s.yaml",
    "/etc/kubernetes/admin.conf",
    "/etc/kubernetes/static-pod-resources/kube-apiserver-certs/secrets/node-kubeconfigs/localhost.kubeconfig",
)
"""The least powerful identity first. The last path is OpenShift's."""
READ_DEADLINE_S = 10.0
_LIST_SCRIPT = 'for path; do if [ -f "$path" ] && [ -r "$path" ]; then printf "%s\\n" "$path"; fi; done'


def list_host_kubeconfigs(remote: Remote) -> tuple[str, ...]:
    """Return the readable ones of HOST_KUBECONFIGS, in that order. Raises KubeError."""
    outcome = remote.run(("sh", "-c", _LIST_SCRIPT, "sh", *HOST_KUBECONFIGS), deadline_s=READ_DEADLINE_S)
    lines = _require_output(outcome, "the host's kubeconfigs").decode(errors="replace").splitlines()
    return tuple(path for path in HOST_KUBECONFIGS if path in lines)


def load_host_probe(remote: Remote, path: str, url: str, dial: Dialer, *, keep_s: float = math.inf) -> HealthProbe:
    """Build a probe of `url` with the client certificate of the kubeconfig at `path` on the host.

    The server is verified against that file's CA and server name. A plugin in the file is never run. Raises KubeError.
    """
    try:
        document: Any = convert_to_json(parse_first_document(path, _read_file(remote, path).decode()))
        login = KubeLogin(document, path)
        authority = _read_entry(remote, path, login.cluster, "certificate-authority")
        pem = b"\n".join(_read_entry(remote, path, login.user, key) for key in ("client-certificate", "client-key"))
        name = login.cluster.get("tls-server-name") or urlsplit(login.cluster["server"]).hostname or "localhost"
        credential = Credential(client_pem=pem)
        credentials = ApiServerCredentials(StaticSource(credential), authority, name, name_is_fixed=True)
        credentials.get_tls_context(credential)
    except ConfigError, InvalidNodeError, OSError, ValueError, LookupError, TypeError, AttributeError:
        # The cause is dropped, because a parser's message may quote the key.
        raise KubeError(f"{path} is not a kubeconfig with a valid CA and client certificate") from None
    return HealthProbe(ApiTarget(url, credentials, dial), keep_s=keep_s)


def _read_entry(remote: Remote, kubeconfig_path: str, entry: Mapping[str, Any], key: str) -> bytes:
    if data := entry.get(f"{key}-data"):
        return base64.b64decode(data)
    return _read_file(remote, posixpath.join(posixpath.dirname(kubeconfig_path), entry[key]))


def _read_file(remote: Remote, path: str) -> bytes:
    return _require_output(remote.get(path, deadline_s=READ_DEADLINE_S), path)


def _require_output(outcome: CommandOutcome, subject: str) -> bytes:
    if isinstance(outcome, Completed):
        if outcome.returncode == 0:
            return outcome.stdout
        reason = f"exit code {outcome.returncode}"
    elif isinstance(outcome, Unreachable):
        reason = f"{outcome.reason}: {outcome.detail}"
    else:
        reason = f"timed out after {READ_DEADLINE_S:g} s"
    raise KubeError(f"cannot read {subject}: {reason}")
