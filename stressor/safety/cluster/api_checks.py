"""Preflight's `api` check: every API server that a gate monitors is ready, and each failure has its own remedy."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from enum import Enum

from stressor.access.kube.model import (
    THROTTLED_REMEDY,
    CredentialError,
    KubeRefused,
    KubeThrottled,
    UntrustedServerError,
)
from stressor.access.net.certificate import PeerCertificate
from stressor.base.common.checks import ALLOW_FORWARDING, Check, CheckFinding
from stressor.base.errors import KubeError
from stressor.base.model.signals import API_ENDPOINT_SOURCE

API_CHECK = "api"
_CHECK = Check(API_CHECK)
THROUGH_SSH = "through SSH"
CREDENTIAL_REMEDY = "run `kubectl get nodes`, which uses the same credential; log in again or repair the plugin"
_KUBECONFIG_REMEDY = "check stressor_kubeconfig and stressor_context"
_ENDPOINT_REMEDY = (
    "the kubeconfig's server is unreachable, so kubectl would fail too: "
    f"connect the VPN, set proxy-url, or {_KUBECONFIG_REMEDY}"
)
_ENDPOINT_CA_REMEDY = "download the kubeconfig again: its CA or server name does not match the server's certificate"
_LOGIN_REMEDY = "the token or certificate is expired or invalid: log in again"
_SERVER_LOG_REMEDY = "run `crictl ps -a | grep kube-apiserver` on the host and read the container's log"


class ApiProblem(Enum):
    """Why a server could not be probed, where the cause is not the server's health."""

    KUBECONFIG = "kubeconfig"
    CREDENTIAL = "credential"
    UNTRUSTED = "untrusted"
    REJECTED = "rejected"
    FORWARDING = "forwarding"


@dataclass(frozen=True, slots=True)
class ReadyzResult:
    """An API server's /readyz response. `status` is None if there was none; `problem` gives the reason.

    `way` says how the server was reached, such as "through SSH". `certificate` is the one that it presented.
    """

    host: str
    status: int | None
    took_s: float | None = None
    problem: str = ""
    kind: ApiProblem | None = None
    way: str = "directly"
    is_tunnelled: bool = False
    certificate: PeerCertificate | None = None


def check_api_servers(results: Sequence[ReadyzResult]) -> tuple[CheckFinding, ...]:
    """Return one finding for each server, then one for each way through SSH that is in use."""
    reason, remedy = "no inventory host has an apiserver_url", "set apiserver_url: https://ADDRESS:6443"
    findings = (*map(_check_api_server, results), *_summarize_tunnels(results))
    return findings or (_CHECK.fail_unknown(reason, remedy, code="apiserver-url-missing"),)


def _summarize_tunnels(results: Sequence[ReadyzResult]) -> Iterator[CheckFinding]:
    tunnelled = [result for result in results if result.status == 200 and result.is_tunnelled]
    for way in dict.fromkeys(result.way for result in tunnelled):
        yield _CHECK.ok(f"probed {way}: {', '.join(result.host for result in tunnelled if result.way == way)}")


def _check_api_server(result: ReadyzResult) -> CheckFinding:
    is_endpoint = result.host == API_ENDPOINT_SOURCE
    host = "" if is_endpoint else result.host
    if result.status == 200:
        return _CHECK.ok(f"ready in {result.took_s or 0.0:.2f} s, probed {result.way}", host)
    text = f"/readyz: {result.problem}" if result.problem else f"/readyz returned HTTP {result.status}"
    if result.status is not None and result.kind is None:
        remedy = "run `kubectl get --raw '/readyz?verbose'`" if is_endpoint else _SERVER_LOG_REMEDY
        return _CHECK.fail(text, remedy, host, code="apiserver-not-ready")
    code, remedy = _explain_endpoint_problem(result) if is_endpoint else _explain_server_problem(result.kind)
    return _CHECK.fail_unknown(text, remedy, host, code=code)


def _explain_server_problem(kind: ApiProblem | None) -> tuple[str, str]:
    """Return the code and the remedy."""
    direct_context = "use a context that points at the API servers (Rancher: the authorized cluster endpoint)"
    match kind:
        case ApiProblem.KUBECONFIG:
            return "kubeconfig-unusable", _KUBECONFIG_REMEDY
        case ApiProblem.CREDENTIAL:
            return "api-credential-failed", CREDENTIAL_REMEDY
        case ApiProblem.UNTRUSTED:
            return "apiserver-untrusted", f"check that apiserver_url belongs to this cluster, or {direct_context}"
        case ApiProblem.REJECTED:
            return "apiserver-unauthorized", f"log in again, or {direct_context}"
        case ApiProblem.FORWARDING:
            remedy = f"open the API server's port to this machine, or {ALLOW_FORWARDING} in sshd_config"
            return "apiserver-tunnel-forbidden", remedy
        case None:
            return "apiserver-unreachable", f"check apiserver_url, then {_SERVER_LOG_REMEDY}"


def _explain_endpoint_problem(result: ReadyzResult) -> tuple[str, str]:
    code, remedy = _explain_server_problem(result.kind)
    rejected = _LOGIN_REMEDY if result.status == 401 else "grant this user get on the nonResourceURL /readyz"
    remedies = {None: _ENDPOINT_REMEDY, ApiProblem.UNTRUSTED: _ENDPOINT_CA_REMEDY, ApiProblem.REJECTED: rejected}
    return code, remedies.get(result.kind, remedy)


def explain_client_error(error: KubeError) -> tuple[str, str]:
    """Return the code and the remedy for a failed request to the kubeconfig's endpoint."""
    if isinstance(error, CredentialError):
        return "api-credential-failed", CREDENTIAL_REMEDY
    if isinstance(error, UntrustedServerError):
        return "api-untrusted", _ENDPOINT_CA_REMEDY
    if isinstance(error, KubeThrottled):
        return "api-unreachable", THROTTLED_REMEDY
    if isinstance(error, KubeRefused):
        return ("api-unauthorized", _LOGIN_REMEDY) if error.status == 401 else ("api-unreachable", _KUBECONFIG_REMEDY)
    return "api-unreachable", _ENDPOINT_REMEDY
