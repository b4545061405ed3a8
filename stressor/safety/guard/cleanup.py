"""Removes a run's systemd units, /run directory and scratch files from a host.

Only names that contain the run ID are touched. Callers must first prove that the run's processes are gone.
"""

from stressor.access.ssh.base import Completed, Remote
from stressor.base.model.hosts import Host

CLEANUP_DEADLINE_S = 65.0
"""Covers the script's own limits: 15 passes over /proc of 2 s, three units of 7 s, and 5 s for the scratch files."""

# Pause the late-start killer and let its scan finish before stopping its unit. With cgroup v1 in a container, systemd
# gets no empty-cgroup notification, so a scan that outlived the loop left the unit "deactivating" for 90 s (measured in
# one stop out of eight). The wait counts passes over /proc, so it grows with the host as that scan does.
# The directory is renamed before it is removed. A run cleans up while its guards are armed, and a file that one of them
# wrote meanwhile would make `rm` fail.
_SCRIPT = """\
run=$1 scratch=$2 left=0 pid='' start=''
[ ! -r "/run/stressor/$run/late.pid" ] || read -r pid start <"/run/stressor/$run/late.pid"
looping() { [ -n "$start" ] && [ "$(cut -d' ' -f22 "/proc/$pid/stat" 2>/dev/null)" = "$start" ]; }
if looping && kill -STOP "$pid"; then
    for _ in 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15; do
        sleep 0.05
        timeout 2 grep -qs ") [^Z] $pid " /proc/[0-9]*/stat || break
    done
fi
for unit in "stressor-$run.timer" "stressor-$run.service" "stressor-late-$run.service"; do
    timeout 5 systemctl stop "$unit" >/dev/null 2>&1
    case $? in
    0 | 5) continue ;; # stopped, or no such unit
    124) ;;
    *) timeout 2 systemctl is-active --quiet "$unit" 2>/dev/null || continue ;;
    esac
    left=1
    echo "$unit has not stopped" >&2
done
if looping; then kill -9 "$pid"; fi
if [ -n "$scratch" ] && [ -d "$scratch" ]; then
    timeout 5 find "$scratch" -maxdepth 1 -type f -name "stressor-$run.*" -delete ||
        { left=1 && echo "scratch files may remain in $scratch" >&2; }
fi
directory=/run/stressor/$run renamed=/run/stressor/.removing-$run
mv -- "$directory" "$renamed" 2>/dev/null
rm -rf -- "$directory" "$renamed"
if [ -e "$directory" ] || [ -e "$renamed" ]; then left=1; fi
exit "$left"
"""


def clean_up_host(remote: Remote, host: Host, run: str) -> str | None:
    """Remove the run's files and units from `host`. Return None on success, else the error."""
    argv = ("sh", "-c", _SCRIPT, "stressor-tidy", run, host.scratch_dir or "")
    outcome = remote.run(argv, deadline_s=CLEANUP_DEADLINE_S)
    if not isinstance(outcome, Completed):
        return f"{host.name}: cleanup failed ({type(outcome).__name__})"
    if outcome.returncode != 0:
        stderr = outcome.stderr.decode("utf-8", "replace").strip()
        return f"{host.name}: cleanup failed (exit {outcome.returncode}) {stderr}".rstrip()
    return None
