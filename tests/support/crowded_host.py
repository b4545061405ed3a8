"""An imitation of a full node: the lab's crowd and a large "etcd", in private PID, mount and network namespaces."""

import resource
import shutil
import subprocess
import sys
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from stressor.lab.crowd import build_crowd_command

SHELLS = [shell for shell in ("dash", "bash", "busybox") if shutil.which(shell)]
_ETCD = """\
import fcntl, resource, socket, sys, threading
threads, files = int(sys.argv[1]), int(sys.argv[2])
hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))
held = [open("/run/0000000000000000-0000000000000000.wal", "w")]
for number in range(files):
    held.append(socket.create_server(("", 10000 + number)))
    held.append(socket.socket(socket.AF_UNIX))
    held.append(open(f"/run/lock-{number}", "w"))
    fcntl.flock(held[-1], fcntl.LOCK_EX)
for _ in range(threads):
    threading.Thread(target=threading.Event().wait, daemon=True).start()
print("ready", flush=True)
sys.stdin.read()
"""


@dataclass(frozen=True)
class CrowdedHost:
    folder: Path
    enter: tuple[str, ...]

    def run(self, argv, shell="dash"):
        """Run `argv` with `shell` as sh, and return its output."""
        path = f"PATH={self.folder / shell}:/usr/sbin:/usr/bin:/sbin:/bin"
        command = (*self.enter, "env", "-i", path, *argv)
        done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=300)
        assert done.returncode == 0, done.stdout[-500:] + done.stderr
        return done.stdout

    def measure_cpu_s(self, argv, shell):
        """Return the CPU time of `argv` and its children, and its output."""
        before = resource.getrusage(resource.RUSAGE_CHILDREN)
        output = self.run(argv, shell)
        after = resource.getrusage(resource.RUSAGE_CHILDREN)
        return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime, output


@contextmanager
def start_crowded_host(folder, size, *, etcd_threads=0, etcd_files=0):
    """Yield a host with its own /run. Its etcd has `etcd_files` each of TCP listeners, Unix sockets and locks."""
    for shell in SHELLS:
        (folder / shell).mkdir()
        (folder / shell / "sh").symlink_to(shutil.which(shell))
    etcd = shutil.copy(sys.executable, folder / "etcd")
    namespaces = ("unshare", "--pid", "--net", "--fork", "--kill-child", "--mount-proc")
    init = ("sh", "-c", 'mount -t tmpfs run /run && "$@"; exit', "init")
    argv = (*namespaces, *init, etcd, "-S", "-c", _ETCD, str(etcd_threads), str(etcd_files))
    env = {"PATH": "/usr/bin:/bin", "PYTHONHOME": sys.base_prefix, "LD_LIBRARY_PATH": f"{sys.base_prefix}/lib"}
    # Closing stdin ends etcd, then PID 1, and with it everything else.
    with subprocess.Popen(argv, env=env, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout.readline() == "ready\n"
        pid_namespace = f"--pid=/proc/{process.pid}/ns/pid_for_children"
        host = CrowdedHost(folder, ("nsenter", f"--target={process.pid}", "--mount", "--net", pid_namespace))
        host.run(build_crowd_command(size))
        yield host
