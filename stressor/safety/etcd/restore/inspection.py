"""Build the command that inspects a host for a restore, and parse its output."""

from stressor.base.common.framing import (
    ScriptFacts,
    build_script_argv,
    format_host_port,
    parse_facts,
    parse_unsigned_int,
)
from stressor.base.common.host_scripts import load_scripts
from stressor.base.common.server_config import PRINT_SERVER_SETTINGS
from stressor.safety.etcd.model.facts import MemberFacts
from stressor.safety.etcd.model.readings import Distro
from stressor.safety.etcd.probes.host import parse_df_row
from stressor.safety.etcd.recover.restore_steps.etcdutl import CLAIM_PATH
from stressor.safety.etcd.recover.restore_steps.model import Argv
from stressor.safety.etcd.recover.restore_steps.planner import get_data_dir
from stressor.safety.etcd.restore.model import HostFile, HostInspection, InstalledTool

_ANY_ADDRESS = (None, "0.0.0.0", "::")


def build_inspection_command(distro: Distro | None, member: MemberFacts | None = None, copy_dir: str = "") -> Argv:
    """Return the command for a member's host, or without `member` for a host that only runs an API server."""
    member_args = ("", "", "")
    if member is not None:
        member_args = (get_data_dir(member) or "", member.wal_dir or "", member.unit or "")
    arguments = (distro or "", *member_args, CLAIM_PATH, copy_dir)
    return build_script_argv(
        "restore", PRINT_SERVER_SETTINGS + load_scripts("stressor.safety.etcd.restore", "inspect"), *arguments
    )


def parse_inspection(text: str) -> HostInspection | None:
    """Return None if the output is incomplete."""
    facts = parse_facts("restore", text)
    now_unix_s = None if facts is None else parse_unsigned_int(facts.get_last("now") or "")
    if facts is None or now_unix_s is None:
        return None
    databases = _parse_files(facts, "database", now_unix_s)
    _, free_kib = parse_df_row(facts.get_all("df"))
    _, copy_free_kib = parse_df_row(facts.get_all("copy_df"))
    return HostInspection(
        missing_programs=facts.get_all("missing"),
        claim=facts.get_last("claim"),
        tools=_parse_tools(facts),
        image=facts.get_last("image"),
        is_image_cached=bool(facts.get_last("is_image_cached")),
        has_data_dir=bool(facts.get_last("has_data_dir")),
        is_data_dir_in_manifest=bool(facts.get_last("is_data_dir_in_manifest")),
        free_bytes=None if free_kib is None else free_kib * 1024,
        data_bytes=_parse_used_bytes(facts.get_all("du")),
        database=databases[0] if databases else None,
        snapshots=_parse_files(facts, "snapshot", now_unix_s),
        has_api_manifest=bool(facts.get_last("has_api_manifest")),
        units=facts.get_all("unit"),
        kubectl=_build_kubectl_command(facts),
        has_server_program=bool(facts.get_last("has_server_program")),
        has_server_token=bool(facts.get_last("has_server_token")),
        blocking_files=facts.get_all("blocking"),
        is_data_dir_mount_point=bool(facts.get_last("is_data_dir_mount_point")),
        duplicate_manifests=facts.get_all("duplicate"),
        unmanaged_controllers=facts.get_all("unmanaged"),
        is_rancher_managed=bool(facts.get_last("is_rancher_managed")),
        copy_free_bytes=None if copy_free_kib is None else copy_free_kib * 1024,
        is_copy_dir_on_data_disk=len(set(facts.get_all("device"))) == 1,
        timed_out_programs=tuple(dict.fromkeys(facts.get_all("timed_out"))),
    )


def _parse_files(facts: ScriptFacts, key: str, now_unix_s: int) -> tuple[HostFile, ...]:
    files = []
    for line in facts.get_all(key):
        size_text, _, rest = line.partition(" ")
        time_text, _, path = rest.partition(" ")
        size_bytes, written_unix_s = parse_unsigned_int(size_text), parse_unsigned_int(time_text)
        if size_bytes is not None and written_unix_s is not None and path:
            files.append(HostFile(path, size_bytes, max(0, now_unix_s - written_unix_s)))
    return tuple(files)


def _parse_tools(facts: ScriptFacts) -> dict[str, InstalledTool]:
    tools = {}
    for line in facts.get_all("tool"):
        columns = line.split(" ", 3)
        if len(columns) == 4:
            name, version, can_bump, path = columns
            tools[name] = InstalledTool(path, version, can_bump == "yes")
    return tools


def _parse_used_bytes(du_lines: tuple[str, ...]) -> int | None:
    total_kib = 0
    for line in du_lines:
        used_kib = parse_unsigned_int(line.partition("\t")[0])
        if used_kib is None:
            return None
        total_kib += used_kib
    return total_kib * 1024 if du_lines else None


def _build_kubectl_command(facts: ScriptFacts) -> Argv:
    program, kubeconfigs = facts.get_last("kubectl"), facts.get_all("kubeconfig")
    if program is None or not kubeconfigs:
        return ()
    command = (program, f"--kubeconfig={kubeconfigs[0]}", "--request-timeout=10s")
    if kubeconfigs[0].startswith("/etc/rancher/"):
        # RKE2 and k3s write the address of the host's own server.
        return command
    # The kubeconfig's server may be a lost host, or a load balancer that hides which server answers.
    bound_address = facts.get_last("bind-address")
    address = "127.0.0.1" if bound_address in _ANY_ADDRESS else str(bound_address)
    port = parse_unsigned_int(facts.get_last("secure-port") or "") or 6443
    return (*command, f"--server=https://{format_host_port(address, port)}", "--tls-server-name=kubernetes")
