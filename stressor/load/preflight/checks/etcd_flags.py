"""Check that no etcd would reset its cluster's membership if load made it restart."""

from stressor.base.common.checks import Check, CheckFinding, HostReading, build_script_argv
from stressor.base.model.hosts import Host, Role
from stressor.safety.etcd.model.readings import RESET_FLAG_REMEDY, ResetFlag, describe_reset_flags
from stressor.safety.etcd.probes.discovery import parse_etcd_servers
from stressor.safety.etcd.probes.scripts import build_reset_flag_command
from stressor.safety.etcd.probes.start_config import COMMAND_LIMITS_S, FORCE_NEW_CLUSTER, parse_start_config

NAME = "etcd-flags"
_CHECK = Check(NAME)
_ETCD_ROLES = frozenset({Role.CONTROL_PLANE, Role.ETCD, Role.BYSTANDER})


def build_command(host: Host) -> tuple[str, ...]:
    """Search the host's etcd processes and the files that start them. Bystanders count: load can restart theirs too."""
    if host.etcd_metrics_url is None and (host.no_etcd_reason is not None or not host.roles & _ETCD_ROLES):
        return build_script_argv(NAME, "echo skip=yes")
    return build_reset_flag_command(NAME)


def evaluate_reading(reading: HostReading) -> tuple[CheckFinding, ...]:
    """FAIL for a reset flag, and if one cannot be ruled out."""
    host, facts = reading.host, reading.facts
    if facts.get_last("skip") is not None:
        return (_CHECK.skip("no etcd is expected on this host", host),)
    processes, search = parse_etcd_servers(facts), parse_start_config(facts)
    reset_flags = [] if search is None else list(search.reset_flags)
    for process in processes or ():
        # An etcd in a pod's network is a workload.
        if process.has_force_new_cluster and process.in_host_network:
            reset_flags.append(ResetFlag(FORCE_NEW_CLUSTER, f"the running process {process.pid}"))
    if reset_flags:
        text = f"etcd has {describe_reset_flags(reset_flags)}: a restart under load would remove all other members"
        return (_CHECK.fail(text, RESET_FLAG_REMEDY, host, code="etcd-force-new-cluster"),)
    has_all_processes = processes is not None and facts.get_last("complete") is not None
    if not has_all_processes or search is None or search.unread:
        unread = ", ".join(search.unread) if search is not None and search.unread else "etcd's processes or files"
        reason = f"whether etcd has --{FORCE_NEW_CLUSTER}: could not read {unread}"
        remedy = f"log in as root or set ansible_become, then: `stressor preflight --only {NAME}`"
        if search is not None and search.unread and search.has_timed_out:
            reason += f" within {COMMAND_LIMITS_S[0]} s"
            remedy = (
                f"check the host's load and disk, and that systemctl answers, then: `stressor preflight --only {NAME}`"
            )
        return (_CHECK.fail_unknown(reason, remedy, host, code="etcd-flags-unknown"),)
    return (_CHECK.ok(f"no etcd has --{FORCE_NEW_CLUSTER}", host),)
