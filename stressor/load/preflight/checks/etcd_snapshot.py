"""Check for a recent etcd snapshot, on a member or taken by stressor.

etcd's member/snap directory is part of the live data and does not count.
"""

from collections.abc import Iterable

from stressor.base.common.checks import Check, CheckFinding, CheckLevel, HostReading, build_script_argv
from stressor.base.common.framing import parse_unsigned_int
from stressor.base.common.server_config import PRINT_SERVER_SETTINGS
from stressor.base.model.hosts import Host, Role

NAME = "snapshot"
_CHECK = Check(NAME)
MAX_SNAPSHOT_AGE_S = 24 * 3600.0
"""RKE2 and k3s save one every 12 h by default, so this allows for one missed snapshot."""
_FOLDERS = (
    "/var/lib/rancher/rke2/server/db/snapshots",
    "/var/lib/rancher/k3s/server/db/snapshots",
    "/opt/rke/etcd-snapshots",
    "/var/backups/etcd",
    "/var/lib/etcd-snapshots",
    "/var/lib/etcd-backup",
    "/backup/etcd",
)
"""Defaults of RKE2, k3s and RKE, and common `etcdctl snapshot save` targets (kubeadm takes no snapshots). The script
adds kubespray's /var/backups/etcd-DATE/snapshot.db."""
_SCRIPT = """\
[ "$#" -eq 0 ] && echo skip=yes
list_locations() {
    [ "$#" -gt 0 ] || return 0
    printf '%s\\n' "$@" /var/backups/etcd-*/snapshot.db
    for distro in rke2 k3s; do
        print_server_settings "$distro" 'etcd-snapshot-dir|data-dir' |
            sed -e 's,^data-dir=.*,&/server/db/snapshots,' -e 's/^[^=]*=//'
    done
}
echo "now=$(date +%s </dev/null)"
limit=''
command -v timeout >/dev/null 2>&1 && limit='timeout -s KILL 5'
list_locations "$@" | grep '^/' | sort -u | while IFS= read -r location; do
    [ -e "$location" ] || continue
    $limit find "$location" -maxdepth 2 -type f -size +19k 2>/dev/null </dev/null |
        while IFS= read -r file; do
            at=$(stat -c %Y -- "$file" 2>/dev/null </dev/null) && echo "at=$at"
        done
done
echo looked=yes
"""
_REMEDY = "etcdctl snapshot save /var/backups/etcd/now.db"


def build_command(host: Host) -> tuple[str, ...]:
    """List snapshot times in the usual and configured directories.

    An empty database gives a 20 KiB snapshot, so smaller files are ignored.
    """
    has_etcd_settings = host.etcd_data_dir is not None or host.etcd_metrics_url is not None
    has_etcd = Role.ETCD in host.roles or (has_etcd_settings and Role.CONTROL_PLANE in host.roles)
    folders = _FOLDERS if has_etcd else ()
    return build_script_argv(NAME, PRINT_SERVER_SETTINGS + _SCRIPT, *folders)


def evaluate_reading(reading: HostReading) -> tuple[CheckFinding, ...]:
    """WARN at worst: a missing snapshot makes recovery harder, but the run no less safe."""
    host, facts = reading.host, reading.facts
    if facts.get_last("skip") is not None:
        return (_CHECK.skip("no etcd member of this cluster on this host", host),)
    now = parse_unsigned_int(facts.get_last("now") or "")
    if facts.get_last("looked") is None or now is None:
        return (_CHECK.warn_unknown("snapshots could not be listed", _REMEDY, host, code="snapshot-unknown"),)
    times = [mtime for mtime in map(parse_unsigned_int, facts.get_all("at")) if mtime is not None]
    if not times:
        text = "no etcd snapshot in the usual folders"
        return (_CHECK.warn(text, _REMEDY, host, code="snapshot-missing"),)
    age_s = now - max(times)
    if age_s < 0:
        reason = "the newest snapshot is dated in the future"
        return (
            _CHECK.warn_unknown(reason, "check the host's clock and the file times", host, code="snapshot-in-future"),
        )
    text = f"the newest of {len(times)} snapshots is {age_s / 3600:.1f} h old"
    if age_s > MAX_SNAPSHOT_AGE_S:
        text = f"{text} (limit {MAX_SNAPSHOT_AGE_S / 3600:g} h)"
        return (_CHECK.warn(text, _REMEDY, host, code="snapshot-too-old"),)
    return (_CHECK.ok(text, host),)


def check_cluster_snapshot(
    host_findings: Iterable[CheckFinding], taken_unix_s: float | None, now_unix_s: float, *, needed: bool
) -> tuple[CheckFinding, ...]:
    """Check the whole cluster: one recent snapshot, on a host or taken by stressor, is enough.

    `needed` means that the load can endanger etcd's data, which makes a missing snapshot a FAIL.
    """
    levels = {finding.level for finding in host_findings if finding.check == NAME}
    age_s = None if taken_unix_s is None else now_unix_s - taken_unix_s
    if age_s is not None and 0.0 <= age_s <= MAX_SNAPSHOT_AGE_S:
        text = f"stressor took a verified snapshot {age_s / 3600:.1f} h ago"
        return (_CHECK.ok(text),)
    if not needed or CheckLevel.PASS in levels:
        return ()
    text = "storage load needs an etcd snapshot from the last 24 h, and none was found"
    return (_CHECK.fail(text, "stressor etcd snapshot", code="snapshot-required"),)
