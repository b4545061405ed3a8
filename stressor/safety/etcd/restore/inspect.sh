# shellcheck shell=sh
# Print what a restore needs to know about this host. It changes nothing.
# $1: the distribution, $2: the data directory, $3: the separate WAL directory, $4: etcd's unit, $5: the claim file.
# $6: the directory for the copies, if any. On a host without a member, $2 to $4 are empty.
distro=$1 data=$2 wal=$3 unit=$4 copies=$6
manifests=/etc/kubernetes/manifests
exec 3>&1
# Say when a program is killed at its limit: its empty output would otherwise read as "not there".
run_limited() {
    timeout -s KILL 10 "$@" 3>&-
    status=$?
    [ "$1" != env ] || shift 2
    [ $status -ne 137 ] || echo "timed_out=${1##*/}" >&3
    return $status
}
limit=run_limited
for program in dd find flock pgrep pkill ps sha256sum sync systemctl timeout; do
    command -v "$program" >/dev/null || echo "missing=$program"
done
env -C / true 2>/dev/null && sync --help 2>&1 | grep -q -e -f || echo "missing=coreutils 8.28 or later"
command -v timeout >/dev/null || limit=''
echo "now=$(date +%s)"
sed -n '1s/^/claim=/p' "$5" 2>/dev/null

show_unit() { $limit systemctl show --no-pager -p "$1" -- "$2" 2>/dev/null </dev/null; }
print_file() { $limit stat -L -c "$1=%s %Y %n" -- "$2" 2>/dev/null </dev/null; }

print_data() {
    print_file database "$data/member/snap/db"
    [ ! -d "$data" ] || echo has_data_dir=yes
    ! $limit mountpoint -q -- "$data" 2>/dev/null </dev/null || echo is_data_dir_mount_point=yes
    folder=$data
    while [ -n "$folder" ] && [ ! -d "$folder" ]; do
        case $folder in */*) folder=${folder%/*} ;; *) folder='' ;; esac
    done
    $limit df -Pk -- "${folder:-/}" 2>/dev/null </dev/null | sed 's/^/df=/'
    $limit du -skL -- "$data/member" ${wal:+"$wal"} 2>/dev/null </dev/null | sed 's/^/du=/'
    [ -d "$copies" ] || return 0
    $limit df -Pk -- "$copies" 2>/dev/null </dev/null | sed 's/^/copy_df=/'
    $limit stat -L -c device=%d -- "${folder:-/}" "$copies" 2>/dev/null </dev/null
}

print_tools() {
    # The tools beside the unit's own etcd have its version.
    server=$(show_unit ExecStart "$unit" | sed -n 's/.*{ path=\([^ ]*\) .*/\1/p')
    case $server in */etcd) PATH=${server%/*}:$PATH ;; esac
    for tool in etcd etcdctl etcdutl; do
        path=$(command -v "$tool") || continue
        # A wrapper script may start the member itself, for example in Docker.
        [ "$(head -c 4 "$path" | tail -c 3)" = ELF ] || continue
        option=version bump=no
        [ "$tool" != etcd ] || option=--version
        version=$($limit env -i "$path" "$option" 2>/dev/null </dev/null | sed -n '1s/.* //p')
        [ "$tool" = etcd ] || ! $limit env -i "$path" snapshot restore --help 2>&1 </dev/null |
            grep -q -e --bump-revision || bump=yes
        echo "tool=$tool ${version:-unknown} $bump $path"
    done
}

print_etcd_pod() {
    # Without the indentation, and without quotes around a value.
    lines=$(sed -E -e 's/^[ -]*//' -e "s/: [\"'](.*)[\"']\$/: \\1/" "$manifests/etcd.yaml")
    image=$(printf '%s\n' "$lines" | sed -n 's/^image: *//p' | head -n 1)
    echo "image=$image"
    $limit ctr -n k8s.io images ls -q 2>/dev/null </dev/null | grep -qFx -e "$image" && echo is_image_cached=yes
    printf '%s\n' "$lines" | grep -qFx -e "path: $data" -e "path: $data/" && echo is_data_dir_in_manifest=yes
}

print_server() {
    root=${data%/server/db/etcd}
    PATH=$PATH:${root:-/var/lib/rancher/$distro}/bin:/opt/$distro/bin
    command -v "$distro" >/dev/null && echo has_server_program=yes
    [ ! -s "$root/server/token" ] || echo has_server_token=yes
    [ ! -e "/etc/rancher/$distro/config.yaml.d/50-rancher.yaml" ] || echo is_rancher_managed=yes
    # The function is defined in stressor/base/common/server_config.py.
    print_server_settings "$distro" 'token|token-file' | grep -q . && echo has_server_token=yes
    folder=$(print_server_settings "$distro" etcd-snapshot-dir | sed -n '$s/^[^=]*=//p')
    for file in "${folder:-$root/server/db/snapshots}"/*; do
        [ ! -f "$file" ] || print_file snapshot "$file"
    done
}

print_api_server() {
    [ ! -e "$manifests/kube-apiserver.yaml" ] || echo has_api_manifest=yes
    for name in kube-apiserver kube-controller-manager kube-scheduler kubelet; do
        [ "$(show_unit LoadState "$name.service")" != LoadState=loaded ] || echo "unit=$name.service"
    done
    { grep -s '^[^#]*--' "$manifests/kube-apiserver.yaml"; show_unit ExecStart kube-apiserver.service; } |
        grep -Eo -e "--(secure-port|bind-address)=[^ \"']+" | sed 's/^--//'
    echo "kubectl=$(command -v kubectl)"
    for file in "/etc/rancher/$distro/$distro.yaml" /etc/kubernetes/admin.conf /root/.kube/config; do
        [ ! -r "$file" ] || echo "kubeconfig=$file"
    done
}

# The kubelet reads every file in its directory, also a backup such as etcd.yaml.bak.
print_duplicate_manifests() {
    for name in etcd kube-apiserver kube-controller-manager kube-scheduler; do
        grep -lsx "  name: $name" "$manifests"/* </dev/null | grep -vFx "$manifests/$name.yaml" | sed 's/^/duplicate=/'
    done
}

# A restore stops the controllers in the same way as the API server: as static pods or as units.
print_unmanaged_controllers() {
    for name in kube-controller-manager kube-scheduler; do
        if [ -e "$manifests/kube-apiserver.yaml" ]; then
            case $(show_unit ActiveState "$name.service") in
                ActiveState=active | ActiveState=activating) echo "unmanaged=$name.service" ;;
            esac
        elif [ -e "$manifests/$name.yaml" ]; then
            echo "unmanaged=$manifests/$name.yaml"
        fi
    done
}

for file in /etc/kubernetes/parked/*/*.yaml /etc/systemd/system/*.d/stressor-restore.conf; do
    [ ! -e "$file" ] || echo "blocking=$file"
done
print_duplicate_manifests
print_unmanaged_controllers
[ -z "$data" ] || print_data
case $distro in
    rke2 | k3s) print_server ;;
    *) [ -z "$data" ] || print_tools ;;
esac
[ "$distro" != kubeadm ] || [ -z "$data" ] || print_etcd_pod
print_api_server
