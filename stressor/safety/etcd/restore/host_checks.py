"""Decide whether the hosts can be restored, and with which tools. Each problem says what the operator does."""

from collections.abc import Iterator
from pathlib import PurePosixPath

from stressor.safety.etcd.diagnose.log import MIN_FREE_BYTES
from stressor.safety.etcd.model.readings import FREE_SPACE_FACTOR, Distro
from stressor.safety.etcd.recover.restore_steps.control_plane import API_SERVER, CONTROLLERS
from stressor.safety.etcd.recover.restore_steps.etcdutl import IMAGE_TOOLS_DIR
from stressor.safety.etcd.recover.restore_steps.model import ApiHost, EtcdTools, RestoreMember
from stressor.safety.etcd.restore.model import HostInspection, RestoreSource
from stressor.safety.etcd.versions import Version, get_image_tag, parse_minor_version

PERFORMED_DISTROS = (Distro.KUBEADM, Distro.SYSTEMD)
"""The steps of RKE2 and k3s are only printed, because they are not tested on the real programs."""
_MANUAL_ADVICE = "`stressor recover --majority-gone --confirm CLUSTER` prints steps that you can complete"
_MIB = 2**20


def find_etcd_version(inspection: HostInspection, stored_version: str = "") -> Version | None:
    """Return the version of the etcd that will run the restored data.

    `stored_version` is the database's. It stands in if the image's name has none, as with a digest.
    """
    if inspection.image is not None:
        return parse_minor_version(get_image_tag(inspection.image)) or parse_minor_version(stored_version)
    server = inspection.tools.get("etcd")
    return None if server is None else parse_minor_version(server.version)


def choose_tools(inspection: HostInspection, stored_version: str = "") -> EtcdTools | None:
    """Return the installed tools if they have etcd's version, or else those of its image. None if there are neither."""
    # The database may be older than the image, whose own tools certainly fit.
    version = find_etcd_version(inspection, "" if inspection.is_image_cached else stored_version)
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


def list_member_problems(
    member: RestoreMember, inspection: HostInspection, source: RestoreSource, copy_dir: str = ""
) -> Iterator[str]:
    """Yield why this member of the new cluster cannot be restored from `source`."""
    if member.distro in PERFORMED_DISTROS:
        stored_version = "" if source.database is None else source.database.version
        yield from _list_etcdutl_problems(member, inspection, stored_version)
    else:
        if inspection.is_rancher_managed:
            yield f"Rancher manages {member.host}, and would rewrite its configuration. Restore through Rancher"
        if not inspection.has_server_program:
            yield f"{member.host} has no program {member.distro}. Install the cluster's version"
    for moved_dir in (member.data_dir, member.wal_dir):
        if moved_dir and PurePosixPath(copy_dir).is_relative_to(moved_dir):
            yield f"{member.host}: --copy-dir {copy_dir} is inside etcd's {moved_dir}. Name a directory outside it"
    yield from _list_space_problems(member, inspection, source, copy_dir)


def list_reset_problems(first: RestoreMember, inspection: HostInspection, source: RestoreSource) -> Iterator[str]:
    """Yield why `--cluster-reset` would fail on this server of RKE2 or k3s."""
    if not inspection.has_server_token:
        yield (
            f"{first.host} has no server token, which decrypts the cluster's keys. Put the file server/token back, "
            "or set `token:` in config.yaml"
        )
    if inspection.is_data_dir_mount_point and (source.is_database_only or not source.is_member):
        yield (
            f"{first.distro} renames {first.data_dir} to restore a snapshot, and on {first.host} it is a mount point. "
            "Stop the server and unmount it, or mount that disk one level higher"
        )


def _list_etcdutl_problems(member: RestoreMember, inspection: HostInspection, stored_version: str) -> Iterator[str]:
    host = member.host
    if member.unknown_values:
        yield f"{host}: etcd's {', '.join(member.unknown_values)} could not be read. {_MANUAL_ADVICE}"
    elif not inspection.has_data_dir:
        yield f"{host} has no directory {member.data_dir}. Mount its disk, or create it for the user that runs etcd"
    elif member.distro is Distro.KUBEADM and not inspection.is_data_dir_in_manifest:
        yield (
            f"{host}: etcd's pod does not mount the host's {member.data_dir}. Set etcd_data_dir to the hostPath of "
            "its data volume. Do not change that hostPath: it holds the current data"
        )
    if member.client_url.startswith("https:") and member.client_files is None:
        yield f"{host}: no client certificate for etcd was found. {_MANUAL_ADVICE}"
    if choose_tools(inspection, stored_version) is None:
        found = ", ".join(f"{name} {tool.version}" for name, tool in inspection.tools.items()) or "none"
        yield (
            f"{host} lacks etcd, etcdctl and etcdutl of the cluster's version, with --bump-revision (3.5.10 or "
            f"later). Found: {found}. Install them in /usr/local/bin"
        )


def _estimate_copy_bytes(member: RestoreMember, inspection: HostInspection, source: RestoreSource) -> float | None:
    """Return the space for the snapshot and for any copy of the member's data. None if its size is unknown."""
    is_survivor = source.is_member and source.location.host == member.host and not source.is_database_only
    # RKE2 and k3s keep a copy of the old data, whatever the source.
    has_backup = member.distro not in PERFORMED_DISTROS and inspection.database is not None
    if not is_survivor and not has_backup:
        return source.size_bytes * FREE_SPACE_FACTOR
    if inspection.data_bytes is None:
        return None
    return (source.size_bytes + inspection.data_bytes) * FREE_SPACE_FACTOR + MIN_FREE_BYTES


def _list_space_problems(
    member: RestoreMember, inspection: HostInspection, source: RestoreSource, copy_dir: str
) -> Iterator[str]:
    copy_bytes = _estimate_copy_bytes(member, inspection, source)
    if inspection.free_bytes is None or copy_bytes is None:
        yield f"{member.host}: the free or used space of {member.data_dir} could not be read. Check its disk"
        return
    # The restored database, and the WAL of the etcd that then starts.
    needed_bytes = source.size_bytes * FREE_SPACE_FACTOR + MIN_FREE_BYTES
    advice = "Free some space: the old data is kept"
    if not copy_dir or inspection.is_copy_dir_on_data_disk:
        needed_bytes += copy_bytes
        advice += f". With --copy-dir DIR on another file system, {copy_bytes / _MIB:.0f} MiB of this go there"
    elif inspection.copy_free_bytes is None:
        yield f"{member.host}: the free space of --copy-dir {copy_dir} could not be read. Create that directory"
    elif inspection.copy_free_bytes < copy_bytes:
        sizes = _describe_shortage(inspection.copy_free_bytes, copy_bytes)
        yield f"{member.host}: {copy_dir} has {sizes}. Free some space, or name another --copy-dir"
    if inspection.free_bytes < needed_bytes:
        sizes = _describe_shortage(inspection.free_bytes, needed_bytes)
        yield f"{member.host}: {member.data_dir} has {sizes}. {advice}"


def _describe_shortage(free_bytes: int, needed_bytes: float) -> str:
    return f"{free_bytes / _MIB:.0f} MiB free, and the restore needs {needed_bytes / _MIB:.0f} MiB"
