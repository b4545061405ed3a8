"""A folder that imitates a host's /proc and cgroups, so that a real host script can read it."""

import re
import subprocess
from pathlib import PurePath

HOST_NETNS = 4026531840


class HostTree:
    """With cgroup v2 by default. `hierarchies` are the folders of cgroup v1."""

    def __init__(self, root, shell="dash", hierarchies=("",)):
        self.root, self.hierarchies = root, hierarchies
        self.shell = ("busybox", "sh") if shell == "busybox" else (shell,)
        self.write("proc/uptime", "1000.00 0.00\n")
        self.write("proc/vmstat", "oom_kill 0\n")
        self.add_process(1, ["/sbin/init"], "/init.scope", parent=0)
        self.add_mount("/")

    def write(self, name, text):
        path = self.root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)

    def add_cgroup(self, path):
        for hierarchy in self.hierarchies:
            self.write(f"sys/fs/cgroup/{hierarchy}{path}/cgroup.procs", "")

    def add_process(self, pid, argv, cgroup="/system.slice", *, name="", parent=1, mib=1, netns=HOST_NETNS):
        name = name or PurePath(argv[0]).name[:15]
        files = {
            "comm": f"{name}\n",
            "cmdline": "".join(f"{word}\0" for word in argv),
            "cgroup": "".join(f"0:{hierarchy}:{cgroup}\n" for hierarchy in self.hierarchies),
            "stat": f"{pid} ({name}) S {parent} {'0 ' * 17}{pid} 0 0\n",
            "status": f"NSpid:\t{pid}\nRssAnon:\t{round(1024 * mib)} kB\n",
        }
        for file, text in files.items():
            self.write(f"proc/{pid}/{file}", text)
        link = self.root / f"proc/{pid}/ns/net"
        link.parent.mkdir(exist_ok=True)
        link.unlink(missing_ok=True)
        link.symlink_to(f"net:[{netns}]")
        self.add_cgroup(cgroup)

    def add_mount(self, path, *, netns=None, pid=1):
        source, kind = ("/", "tmpfs") if netns is None else (f"net:[{netns}]", "nsfs")
        with (self.root / f"proc/{pid}/mountinfo").open("a") as table:
            table.write(f"30 1 0:4 {source} {path} rw shared:1 - {kind} {kind} rw\n")

    def run(self, argv):
        """Return the output of a script's argv, as if this folder were the root."""
        moved = [re.sub(r"/proc/|/sys/fs/cgroup", lambda match: f"{self.root}{match[0]}", word) for word in argv[1:]]
        done = subprocess.run(
            (*self.shell, *moved), stdin=subprocess.DEVNULL, capture_output=True, text=True, check=True
        )
        return done.stdout.replace(str(self.root), "")
