"""The `api_distributed` workload: vegeta pods get and list ConfigMaps in the run's namespace, at each API server.

The load only reads. Thousands of writes a second would fill etcd's quota between two compactions.
"""

from collections.abc import Mapping
from urllib.parse import urlsplit

from stressor.kube.job import MIB, LoadRequirements
from stressor.model import ParamValue
from stressor.workloads.api_distributed.histogram import format_bucket_bounds
from stressor.workloads.base.spec import (
    Params,
    ParamValidator,
    find_param_errors,
    parse_int_param,
    parse_ratio_param,
    require_range,
)

KIND = "api_distributed"
DEFAULTS: Params = {"pods": 2, "requests_per_s": 100, "connections": 20, "lists": "50%", "servers": ""}
LOAD_BALANCER_REASON = "load_balancer_reason"
"""The parameter that allows `servers` other than the control-plane hosts. It has no default."""
REQUEST_TIMEOUT_S = 5
MAX_HOLD_S = 2700.0
"""A generator reads its token once, and a kubelet's token is valid for an hour."""
GENERATOR_CORES = 2
STARTUP_ALLOWANCE_S = 30.0

# Constant: all values arrive as arguments. The token goes through a pipe, so that no command line shows it.
# For the label selector, see `kube.job.PROBE_EXTRA_LABEL`.
_SCRIPT = """\
set -eu
lists=$1 servers=$2 buckets=$3 cores=$4
shift 4
account=/var/run/secrets/kubernetes.io/serviceaccount
token=$(cat $account/token)
path=/api/v1/namespaces/$(cat $account/namespace)/configmaps
set -f
for number in $(seq 100); do
    suffix=/kube-root-ca.crt
    [ $((number * lists % 100)) -ge "$lists" ] || suffix='?limit=500&labelSelector=%21stressor.dev%2Fprobe-extra'
    for server in $servers; do
        printf 'GET %s\\nAuthorization: Bearer %s\\nUser-Agent: stressor\\n\\n' "$server$path$suffix" "$token"
    done
done | vegeta -cpus="$cores" attack -root-certs=$account/ca.crt "$@" | vegeta report -type=json -buckets="$buckets"
"""


def list_servers(params: Params) -> tuple[str, ...]:
    return tuple(url.rstrip("/") for url in str(params.get("servers", "")).replace(",", " ").split())


def _validate_servers(value: ParamValue) -> str | None:
    invalid = [url for url in list_servers({"servers": value}) if not _is_server_url(url)]
    return f"must list URLs like https://10.0.0.1:6443: {invalid[0]!r}" if invalid else None


def _is_server_url(url: str) -> bool:
    try:
        parts = urlsplit(url)
        return url == f"https://{parts.netloc}" and bool(parts.hostname) and parts.port != 0 and "@" not in url
    except ValueError:
        return False


def _validate_reason(value: ParamValue) -> str | None:
    if isinstance(value, str) and value.strip():
        return None
    return f"must be text that says why `servers` leads only to this cluster's API servers: {value!r}"


_CHECKS: Mapping[str, ParamValidator] = {
    "pods": require_range(parse_int_param, "1", "20"),
    "requests_per_s": require_range(parse_int_param, "10", "5000"),
    "connections": require_range(parse_int_param, "1", "200"),
    "lists": require_range(parse_ratio_param, "0%", "100%"),
    "servers": _validate_servers,
    LOAD_BALANCER_REASON: _validate_reason,
}


def validate_params(params: Params) -> tuple[str, ...]:
    return tuple(find_param_errors(params, _CHECKS).values())


def get_count(params: Params, name: str) -> int:
    return parse_int_param({**DEFAULTS, **params}[name])


def get_list_percent(params: Params) -> int:
    return round(100 * parse_ratio_param({**DEFAULTS, **params}["lists"]))


def get_requirements(params: Params) -> LoadRequirements:
    return LoadRequirements(
        cpu_limit_cores=GENERATOR_CORES, memory_limit_bytes=512 * MIB, pods=get_count(params, "pods"), reads_api=True
    )


def build_command(params: Params, hold_s: float) -> tuple[str, ...]:
    """With HTTP/1.1, each connection carries one request, so `connections` also bounds the requests in flight."""
    connections = get_count(params, "connections")
    options = (
        f"-rate={get_count(params, 'requests_per_s')}",
        f"-duration={round(hold_s * 1000)}ms",
        *(f"-{name}={connections}" for name in ("max-workers", "max-connections", "connections")),
        f"-timeout={REQUEST_TIMEOUT_S}s",
        *("-workers=1", "-http2=false", "-max-body=0", "-redirects=0"),
    )
    servers, cores = " ".join(list_servers(params)), str(GENERATOR_CORES)
    return ("sh", "-c", _SCRIPT, KIND, str(get_list_percent(params)), servers, format_bucket_bounds(), cores, *options)
