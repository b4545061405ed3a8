"""Check that the guard can write its state to /run, and that /run is in memory."""

from stressor.base.common.checks import Check, CheckFinding, HostReading, build_script_argv
from stressor.base.common.host_scripts import LIST_MOUNTS
from stressor.base.model.hosts import Host

NAME = "run-folder"
_CHECK = Check(NAME)
# A write to /run goes to the last mount on /run, or else to the mount on /.
_SCRIPT = """\
list_mounts ' /(run)? ' | while read -r _ at type opts _; do
    case $at in / | /run) echo "$at=$type ${opts%%,*}" ;; esac
done
probe=/run/.stressor-preflight.$$
error=$( { echo x >"$probe"; } 2>&1 </dev/null) && echo write=ok || echo "write=$error"
rm -f -- "$probe"
"""
_MEMORY_FILESYSTEMS = ("tmpfs", "ramfs")


def build_command(host: Host) -> tuple[str, ...]:
    """Read the mount for /run, and write and remove a test file."""
    return build_script_argv(NAME, LIST_MOUNTS + _SCRIPT)


def evaluate_reading(reading: HostReading) -> tuple[CheckFinding, ...]:
    """FAIL if /run is not writable, because arming needs it for the tombstone and kill.sh."""
    facts, host = reading.facts, reading.host
    write = facts.get_last("write")
    if write is None:
        return (
            _CHECK.fail_unknown("whether /run is writable", "run touch /run/x as root", host, code="run-dir-unknown"),
        )
    if write != "ok":
        text = f"cannot write to /run: {write.rpartition(': ')[2][:32]}"
        return (_CHECK.fail(text, "mount -o remount,rw /run", host, code="run-dir-not-writable"),)
    mount = facts.get_last("/run") or facts.get_last("/")
    if mount is None:
        reason = "the filesystem of /run"
        return (_CHECK.warn_unknown(reason, "findmnt -T /run", host, code="run-dir-mount-unknown"),)
    kind = mount.split()[0]
    if kind not in _MEMORY_FILESYSTEMS:
        text = f"/run is on {kind[:16]}: a stuck disk delays the kill"
        return (_CHECK.warn(text, "mount a tmpfs on /run", host, code="run-dir-on-disk"),)
    return (_CHECK.ok(f"/run is a writable {kind}", host),)
