"""Decide whether the hosts can be restored, and with which tools. Each problem says what the operator does."""

import re
from collections.abc import Iterator

from stressor.etcd.diagnose.causes import MIN_FREE_BYTES
from stressor.etcd.model import FREE_SPACE_FACTOR, Distro
from stressor.etcd.recover.restore_steps.control_plane import API_SERVER, CONTROLLERS
from stressor.etcd.recover.restore_steps.etcdutl import IMAGE_TOOLS_DIR
from stressor.etcd.recover.restore_steps.model import ApiHost, EtcdTools, RestoreMember
from stressor.etcd.restore.model import HostInspection, RestoreSource

Version = tuple[int, int]

PERFORMED_DISTROS = (Distro.KUBEADM, Distro.SYSTEMD)
"""The steps of RKE2 and k3s are only printed, because they are not tested on the real programs."""
_MANUAL_ADVICE = "`stressor recover --majority-gone --confirm CLUSTER` prints steps that you can complete"
_MIB = 2**20


def parse_minor_version(text: str) -> Version | None:
    """Return (3, 5) for `3.5.21`, `v3.5.21` or `3.5.21-0`."""
    match = re.match(r"v?(\d+)\.(\d+)\.\d", text)
    return None if match is None else (int(match[1]), int(match[2]))


def find_etcd_version(inspection: HostInspection) -> Version | None:
    """Return the version of the etcd that will run the restored data."""
    if inspection.image is not None:
        tag = inspection.image.partition("@")[0].rpartition(":")[2]
        return parse_minor_version(tag)
    server = inspection.tools.get("etcd")
    return None if server is None else parse_minor_version(server.version)


def choose_tools(inspection: HostInspection) -> EtcdTools | None:
    """Return the installed tools if they have etcd's version, or else those of its image. None if there are neither."""
    version = find_etcd_version(inspection)
    matching = {}
    for name, tool in inspection.tools.items():
        if version is not None and parse_minor_version(tool.version) == version:
            matching[name] = tool
    # Until etcd 3.5, etcdctl restores snapshots too.
    restorers = [matching[name] for name in ("etcdutl", "etcdctl") if name in matching]
    restorers = [tool for tool in restorers if tool.can_bump_revision]
    if restorers and "etcd" in matching and "etcdctl" in matching:
        return EtcdTools(matching["etcd"].path, matching["etcdctl"].path, restorers[0].path)
    if inspection.image is not None and inspection.is_image_cached:
        folder = IMAGE_TOOLS_DIR
        return EtcdTools(f"{folder}/etcd", f"{folder}/etcdctl", f"{folder}/etcdutl", inspection.image)
    return None


def find_api_host(host: str, inspection: HostInspection) -> ApiHost | None:
    """Return how the host's API server is started, or None if it has none that stressor can stop."""
    if inspection.has_api_manifest:
        return ApiHost(host, (), inspection.kubectl)
    units = tuple(unit for unit in inspection.units if unit.removesuffix(".service") in (API_SERVER, *CONTROLLERS))
    return ApiHost(host, units, inspection.kubectl) if f"{API_SERVER}.service" in units else None


def list_member_problems(member: RestoreMember, inspection: HostInspection, source: RestoreSource) -> Iterator[str]:
    """Yield why this member of the new cluster cannot be restored from `source`."""
    if member.distro in PERFORMED_DISTROS:
        yield from _list_etcdutl_problems(member, inspection)
    else:
        if inspection.is_rancher_managed:
            yield f"Rancher manages {member.host}, and would rewrite its configuration. Restore through Rancher"
        if not inspection.has_server_program:
            yield f"{member.host} has no program {member.distro}. Install the cluster's version"
    yield from _list_space_problems(member, inspection, source)


def list_reset_problems(first: RestoreMember, inspection: HostInspection, source: RestoreSource) -> Iterator[str]:
    """Yield why `--cluster-reset` would fail on this server of RKE2 or k3s."""
    if not inspection.has_server_token:
        yield f"{first.host} has no file server/token, which decrypts the cluster's keys. Put it back"
    if inspection.is_data_dir_mount_point and not source.is_member:
        yield (
            f"{first.distro} renames {first.data_dir} to restore a snapshot, and on {first.host} it is a mount point. "
            "Stop the server and unmount it, or mount that disk one level higher"
        )


def _list_etcdutl_problems(member: RestoreMember, inspection: HostInspection) -> Iterator[str]:
    host = member.host
    if member.unknown_values:
        yield f"{host}: etcd's {', '.join(member.unknown_values)} could not be read. {_MANUAL_ADVICE}"
    elif not inspection.has_data_dir:
        yield f"{host} has no directory {member.data_dir}. Mount its disk, or create it for the user that runs etcd"
    elif member.distro is Distro.KUBEADM and not inspection.is_data_dir_in_manifest:
        yield f"{host}: etcd's pod does not mount the host's {member.data_dir}. Give both the same path"
    if member.client_url.startswith("https:") and member.client_files is None:
        yield f"{host}: no client certificate for etcd was found. {_MANUAL_ADVICE}"
    if choose_tools(inspection) is None:
        found = ", ".join(f"{name} {tool.version}" for name, tool in inspection.tools.items()) or "none"
        yield (
            f"{host} lacks etcd, etcdctl and etcdutl of the cluster's version, with --bump-revision (3.5.10 or "
            f"later). Found: {found}. Install them in /usr/local/bin"
        )


def _list_space_problems(member: RestoreMember, inspection: HostInspection, source: RestoreSource) -> Iterator[str]:
    # The snapshot and the restored database, and the WAL of the etcd that then starts.
    data_bytes, wal_bytes = 2 * source.size_bytes, MIN_FREE_BYTES
    is_survivor = source.is_member and source.location.host == member.host
    if inspection.free_bytes is None or (is_survivor and inspection.data_bytes is None):
        yield f"{member.host}: the free or used space of {member.data_dir} could not be read. Check its disk"
        return
    if is_survivor:
        data_bytes += inspection.data_bytes or 0
        wal_bytes += MIN_FREE_BYTES
    needed_bytes = data_bytes * FREE_SPACE_FACTOR + wal_bytes
    if inspection.free_bytes < needed_bytes:
        sizes = f"{inspection.free_bytes / _MIB:.0f} MiB free, and the restore needs {needed_bytes / _MIB:.0f} MiB"
        yield f"{member.host}: {member.data_dir} has {sizes}. Free some space: the old data is kept"
