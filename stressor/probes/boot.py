import re
from collections.abc import Mapping
from types import MappingProxyType

from stressor.core.psi_status import measures
from stressor.core.reboots import Boot, Loader
from stressor.framing import joined, parse_facts, script_argv
from stressor.probes import psi_support

_ID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")
_PROGRAMS = {"update-grub": Loader.GRUB, "grubby": Loader.GRUBBY, "rpm-ostree": Loader.RPM_OSTREE}

# A kubelet that is down has left its pods running, and their directory.
_LOOK = """\
read -r id </proc/sys/kernel/random/boot_id && echo "boot_id=$id"
echo "uid=$(id -u)"
for program in "$@"; do command -v "$program" >/dev/null 2>&1 && echo "program=$program"; done
[ -d /run/systemd/system ] && echo has=systemd
[ -e /run/systemd/container ] && echo has=container
[ -d /etc/machine-config-daemon ] && echo has=openshift
[ -d /var/lib/kubelet/pods ] && echo has=kubelet
for file in /proc/[0-9]*/comm; do
    read -r name 2>/dev/null <"$file" || continue
    case $name in
    etcd) echo has=etcd ;;
    kubelet | kubelite | k3s* | rke2*) echo has=kubelet ;;
    esac
done
"""

SETTINGS: Mapping[Loader, str] = MappingProxyType(
    {
        Loader.GRUB: """\
mkdir -p /etc/default/grub.d
cat >/etc/default/grub.d/90-psi.cfg <<'END'
GRUB_CMDLINE_LINUX_DEFAULT="$GRUB_CMDLINE_LINUX_DEFAULT psi={bit}"
END
update-grub
""",
        Loader.GRUBBY: "grubby --update-kernel=ALL --args=psi={bit}\n",
        Loader.RPM_OSTREE: ("rpm-ostree kargs --delete-if-present=psi={other} --append-if-missing=psi={bit}\n"),
    }
)
"""The printed commands are the ones that run. Only 0 and 1 are substituted. Sources: grubby(8), rpm-ostree(1), and
Debian's grub-mkconfig, which reads /etc/default/grub.d."""

# A command that arrives late, twice or on another machine sees another boot ID and does nothing.
_SAME_BOOT = """\
set -e
read -r id </proc/sys/kernel/random/boot_id
[ "$id" = "$1" ] || { echo "the boot ID has changed since the host was inspected" >&2; exit 78; }
"""


def argv() -> tuple[str, ...]:
    """Build the read-only command that reports a host's boot state."""
    return joined((script_argv("boot", _LOOK, *_PROGRAMS), psi_support.argv()))


def parse(text: str) -> Boot | None:
    """Returns None if the output is truncated or has no boot ID."""
    facts, support = parse_facts("boot", text), psi_support.parse(text)
    if facts is None or support is None or not _ID.fullmatch(boot_id := facts.one("boot_id") or ""):
        return None
    has = facts.all("has")
    return Boot(
        boot_id=boot_id,
        psi=measures(support),
        has_psi=support.built_in,
        root=facts.one("uid") == "0",
        systemd="systemd" in has,
        loaders=frozenset(one for name, one in _PROGRAMS.items() if name in facts.all("program")),
        container="container" in has,
        openshift="openshift" in has,
        kubelet="kubelet" in has,
        etcds=has.count("etcd"),
    )


def aborts_argv(state_dir: str, run: str) -> tuple[str, ...]:
    """Build a command that prints the time of the last kill of `run`, and of all runs, on a host.

    guard/kill.sh rewrites these proof files on every kill.
    """
    script = 'for file; do [ ! -e "$file" ] || stat -c "%n %y" "$file" || exit; done'
    return ("sh", "-c", script, "sh", *(f"{state_dir}/{one}/proof" for one in (run, "all")))


def set_argv(boot: Boot, loader: Loader, *, on: bool) -> tuple[str, ...]:
    """Build the command that turns PSI on or off from the next boot. It acts only during `boot`."""
    setting = SETTINGS[loader].format(bit=int(on), other=int(not on))
    return script_argv("boot", _SAME_BOOT + setting, boot.boot_id)


def reboot_argv(boot: Boot) -> tuple[str, ...]:
    """Build the command for an orderly reboot. Its response may be lost."""
    return script_argv("boot", _SAME_BOOT + "systemctl --no-block reboot", boot.boot_id)
