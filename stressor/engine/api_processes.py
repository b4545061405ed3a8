"""Identify each host's kube-apiserver process, to detect a restart during load.

Matching by name is safe, because nothing is killed. k3s embeds its API server and is not covered.
"""

from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor

from stressor.common.framing import build_script_argv, parse_facts
from stressor.model import Host
from stressor.ssh.base import Completed, Remote

PROCESS_QUERY_TIMEOUT_S = 8.0
"""Includes the SSH login."""
_SCRIPT = """\
for comm in $(grep -lsx kube-apiserver /proc/[0-9]*/comm); do
    pid=${comm%/comm}
    echo "apiserver=${pid#/proc/} $(cut -d' ' -f22 "$pid/stat" 2>/dev/null)"
done
"""


def identify_api_servers(hosts: Sequence[Host], connect: Callable[[Host], Remote]) -> Mapping[str, str]:
    """Return the pid and start time (proc(5), field 22) of each host's API server, where it could be read."""
    if not hosts:
        return {}
    with ThreadPoolExecutor(max_workers=len(hosts)) as pool:
        identities = pool.map(lambda host: _query_api_server_process(connect(host)), hosts)
        return {host.name: identity for host, identity in zip(hosts, identities, strict=True) if identity is not None}


def _query_api_server_process(remote: Remote) -> str | None:
    try:
        outcome = remote.run(build_script_argv("apiserver", _SCRIPT), deadline_s=PROCESS_QUERY_TIMEOUT_S)
    finally:
        remote.close()
    if not isinstance(outcome, Completed):
        return None
    facts = parse_facts("apiserver", outcome.stdout.decode("utf-8", "replace"))
    return None if facts is None else ", ".join(facts.get_all("apiserver")) or None
