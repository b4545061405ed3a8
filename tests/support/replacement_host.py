"""A simulated host for member replacement.

Its systemctl reads drop-ins only on daemon-reload, like systemd, and starts etcd with them. Its kubelet starts etcd
from the manifest.
"""

import json
from collections.abc import Sequence
from pathlib import Path

from stressor.access.ssh.base import Completed
from stressor.safety.etcd.model.readings import Distro, ListedMember
from stressor.safety.etcd.probes.api import parse_member_list
from stressor.safety.etcd.probes.host import DataDirInfo, parse_data_dir_info
from stressor.safety.etcd.probes.scripts import build_data_dir_command
from tests.support.etcd_members import MEMBER_LIST
from tests.support.recovery_host import SimulatedHost, SimulatedRemote

SYSTEMCTL = """\
#!/bin/sh
# In front of the site's own.
folder=$SITE/etc/systemd/system
case "$1 $3" in
    daemon-reload*)
        cat "$folder/etcd.service" "$folder"/etcd.service.d/*.conf 2>/dev/null |
            sed -n 's/^EnvironmentFile=//p' >"$SITE/loaded"
        exit ;;
    'show ExecStart')
        echo "ExecStart={ path=$SITE/bin/etcd ; argv[]=$SITE/bin/etcd" \\
            "$(cat "$SITE/words" 2>/dev/null) ; ignore_errors=no ; start_time=[n/a] ;" \\
            "stop_time=[n/a] ; pid=0 ; code=(null) ; status=0/0 }"
        exit ;;
    'show Environment') echo 'Environment=GOMAXPROCS=2 ETCD_LOG_LEVEL=info'; exit ;;
    'show EnvironmentFiles')
        while read -r file; do
            case $file in
                -*) echo "EnvironmentFiles=${file#-} (ignore_errors=yes)" ;;
                *) echo "EnvironmentFiles=$file (ignore_errors=no)" ;;
            esac
        done <"$SITE/loaded"
        exit ;;
esac
exec "$SITE/bin/systemctl.plain" "$@"
"""
MANIFEST = """\
apiVersion: v1
kind: Pod
metadata:
  name: etcd
  namespace: kube-system
spec:
  containers:
  - command:
    - etcd
{flags}
    name: etcd
    volumeMounts:
    - mountPath: {data}
      name: etcd-data
  hostNetwork: true
  volumes:
  - hostPath:
      path: {data}
      type: DirectoryOrCreate
    name: etcd-data
"""
COLLECT_FLAGS = """\
# What starts it now says so, a flag a line.
if [ -e "$SITE/etc/kubernetes/manifests/etcd.yaml" ]; then
    sed -n 's/^ *- \\(--.*\\)/\\1/p' "$SITE/etc/kubernetes/manifests/etcd.yaml"
else
    while read -r file; do cat "${file#-}"; done <"$SITE/loaded" | sed -n 's/^ETCD_//p' |
        while IFS= read -r line; do
            echo "--$(echo "${line%%=*}" | tr 'A-Z_' 'a-z-')=${line#*=}"
        done
fi >"$SITE/flags"
"""


def configure_host(
    site: SimulatedHost, distro: Distro, flags: Sequence[str], start: str, data: Path | None = None
) -> None:
    """Configure `site` as a `distro` host that starts its member with `flags` (`--name=value`).

    `start` is a shell snippet that starts etcd with the flags in $SITE/flags. The last value of a flag wins.
    """
    folder, bins = site.folder, site.folder / "bin"
    (bins / "systemctl").rename(bins / "systemctl.plain")
    (bins / "systemctl").write_text(SYSTEMCTL)
    (bins / "systemctl").chmod(0o755)
    units = folder / "etc/systemd/system"
    units.mkdir(parents=True)
    (folder / "loaded").touch()
    if distro is Distro.KUBEADM:
        path = get_manifest_path(site)
        path.parent.mkdir(parents=True)
        lines = "\n".join(f"    - {flag}" for flag in flags)
        path.write_text(MANIFEST.format(flags=lines, data=data or folder / "db"))
    else:
        environment = folder / "etc/etcd.env"
        pairs = [flag.removeprefix("--").partition("=")[::2] for flag in flags]
        text = [f"ETCD_{name.upper().replace('-', '_')}={value}\n" for name, value in pairs]
        environment.write_text(f"# kubespray writes it so\n{''.join(text)}")
        (units / "etcd.service").write_text(f"[Service]\nEnvironmentFile=-{environment}\n")
        (folder / "loaded").write_text(f"-{environment}\n")
    (bins / "kubelet").write_text(f"#!/bin/sh\n{COLLECT_FLAGS}{start}\n")


def get_manifest_path(site: SimulatedHost) -> Path:
    return site.folder / "etc/kubernetes/manifests/etcd.yaml"


def read_data_dir(site: SimulatedHost) -> DataDirInfo:
    """Read the data directory as a diagnosis does, including the replacement marker."""
    outcome = SimulatedRemote(site).run(build_data_dir_command(str(site.folder / "db"), ""), deadline_s=10.0)
    assert isinstance(outcome, Completed)
    info = parse_data_dir_info(outcome.stdout.decode())
    assert info is not None, outcome
    return info


GATEWAY = """\
# etcd's gateway, as curl would bring its answers: one member list for all hosts, in $CLUSTER.
import json, os, sys
path, body = sys.argv[-1].partition("/v3")[2], json.loads(sys.argv[-2])
file = os.environ["CLUSTER"]
rows, log, joined = (json.loads(open(file + end).read()) for end in ("", ".log", ".joined"))
def answer(**said):
    print(json.dumps(said, separators=(",", ":")))
    sys.exit()
def no(why): answer(code=9, message="etcdserver: " + why, details=[])
own = [one for one in rows if one["ID"] == body.get("ID")]
verb = path.rpartition("/")[2]
if verb == "remove":
    if not own: no("member not found")
    rows.remove(own[0])
if verb == "add":
    if body["peerURLs"] in [one["peerURLs"] for one in rows]: no("Peer URLs already exists")
    rows.append({"ID": str(77 + log.count("add")), **body})
if verb == "promote":
    if own[0]["peerURLs"] != joined: no("can only promote a learner member which is in sync")
    del own[0]["isLearner"]
    own[0]["name"] = "n2"
if verb in ("remove", "add", "promote"):
    open(file + ".log", "w").write(json.dumps([*log, verb]))
    open(file, "w").write(json.dumps(rows))
answer(header={"cluster_id": "1"}, **({"members": rows} if "/member/" in path else {}))
"""
START = """\
# As etcd does: what its flags say of the first start counts while it has no data.
flag() { sed -n "s/^--$1=//p" "$SITE/flags" | tail -n 1; }
data=$(flag data-dir) url=$(flag initial-advertise-peer-urls)
[ ! -e "$data/member/damaged" ] || exit 0
if [ ! -e "$data/member/wal" ]; then
    case $(flag initial-cluster-state) in
        existing) grep -qF "$url" "$CLUSTER" || exit 0 ;;
        *) : >"$SITE/second-cluster" ;;
    esac
    mkdir -p "$data/member/wal" "$data/member/snap"
    : >"$data/member/wal/0.wal"
    : >"$data/member/snap/db"
fi
echo "[\\"$url\\"]" >"$CLUSTER.joined"
"""


def install_fake_gateway(site: SimulatedHost, cluster: Path) -> None:
    """Install a curl that serves a fake etcd gateway backed by the file `cluster`."""
    curl = site.folder / "bin/curl"
    (site.folder / "gateway.py").write_text(GATEWAY)
    curl.write_text('#!/bin/sh\nexec "$SITE/bin/etcd" -S "$SITE/gateway.py" "$@"\n')
    curl.chmod(0o755)
    site.env["CLUSTER"] = str(cluster)


def write_member_list(path: Path) -> None:
    """Write the standard test member list."""
    rows = [{"ID": entry.member_id, "name": entry.name, "peerURLs": list(entry.peer_urls)} for entry in MEMBER_LIST]
    path.write_text(json.dumps(rows))
    for end in (".log", ".joined"):
        path.with_name(path.name + end).write_text("[]")


def read_members(cluster: Path) -> tuple[ListedMember, ...]:
    """Parse the member list as a diagnosis does."""
    entries = parse_member_list(b'{"members":' + cluster.read_bytes() + b"}")
    assert entries is not None
    return entries
