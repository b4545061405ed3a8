"""Check that the guard can write its state to /run, and that /run is in memory."""

from stressor.checks.base import Finding, Level, Reading, script_argv, unknown
from stressor.model import Host

NAME = "run-folder"
# A write to /run goes to the last mount on /run, or else to the mount on /.
_SCRIPT = """\
while read -r _ at type opts _; do
    case $at in / | /run) echo "$at=$type ${opts%%,*}" ;; esac
done </proc/self/mounts
probe=/run/.stressor-preflight.$$
said=$( { echo x >"$probe"; } 2>&1 </dev/null) && echo write=ok || echo "write=$said"
rm -f -- "$probe"
"""
_MEMORY = ("tmpfs", "ramfs")


def argv(host: Host) -> tuple[str, ...]:
    """Read the mount for /run, and write and remove a test file."""
    return script_argv(NAME, _SCRIPT)


def judge(reading: Reading) -> tuple[Finding, ...]:
    """FAIL if /run is not writable, because arming needs it for the tombstone and kill.sh."""
    facts, host = reading.facts, reading.host
    write = facts.one("write")
    if write is None:
        return (
            unknown(
                NAME, host, Level.FAIL, "whether /run is writable", "run touch /run/x as root", code="run-dir-unknown"
            ),
        )
    if write != "ok":
        text = f"cannot write to /run: {write.rpartition(': ')[2][:32]}"
        return (Finding(NAME, host, Level.FAIL, text, "mount -o remount,rw /run", code="run-dir-not-writable"),)
    mount = facts.one("/run") or facts.one("/")
    if mount is None:
        why = "the filesystem of /run"
        return (unknown(NAME, host, Level.WARN, why, "findmnt -T /run", code="run-dir-mount-unknown"),)
    kind = mount.split()[0]
    if kind not in _MEMORY:
        text = f"/run is on {kind[:16]}: a stuck disk delays the kill"
        return (Finding(NAME, host, Level.WARN, text, "mount a tmpfs on /run", code="run-dir-on-disk"),)
    return (Finding(NAME, host, Level.PASS, f"/run is a writable {kind}"),)
