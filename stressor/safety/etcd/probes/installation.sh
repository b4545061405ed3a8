# shellcheck shell=sh
# Print the distribution, manifests and units that start etcd. $@: additional units to query.
limit=''
command -v timeout >/dev/null 2>&1 && limit='timeout -s KILL 3'
grep -Es '^(ID|VARIANT_ID|OPENSHIFT_VERSION)=' /etc/os-release </dev/null | sed 's/^/os=/'
for path in /etc/kubernetes/static-pod-resources /var/lib/rancher/rke2/server /var/lib/rancher/k3s/server \
    /var/lib/rancher/k3s/server/db/etcd /var/lib/rancher/k3s/server/db/etcd/member \
    /var/lib/rancher/k3s/server/db/state.db /etc/kubernetes/manifests/kube-apiserver.yaml \
    /var/lib/rancher/rke2/agent/pod-manifests/kube-apiserver.yaml; do
    [ -e "$path" ] && echo "there=$path"
done
for manifest in /var/lib/rancher/rke2/agent/pod-manifests/etcd.yaml \
    /etc/kubernetes/manifests/etcd-pod.yaml /etc/kubernetes/manifests/etcd.yaml; do
    [ -r "$manifest" ] || continue
    echo "manifest=$manifest"
    sed -n "s/^ *- *[\"']\\{0,1\\}\\(--[a-z].*\\)\$/flag=\\1/p" "$manifest" 2>/dev/null </dev/null
    sed -n 's/^[ -]*image: */image=/p' "$manifest" 2>/dev/null </dev/null | tr -d "\"'"
    # The start of each list item, and the keys of volumes and their mounts.
    grep -Eos '^[ -]*(name|mountPath|subPath|hostPath|path):.*|^ *- ' "$manifest" </dev/null | sed 's/^/volume=/'
done
# kOps calls its manifest kube-apiserver.manifest.
grep -hEs '^[^#]*--etcd-(servers|prefix)' /etc/kubernetes/manifests/kube-apiserver.yaml \
    /etc/kubernetes/manifests/kube-apiserver.manifest </dev/null |
    grep -Eo -e "--etcd-(servers|servers-overrides|prefix)=[^ \"']+" | sed 's/^/api-flag=/'
# The function is defined in stressor/base/common/server_config.py.
for distro in rke2 k3s; do
    # The endpoint of a database holds its password.
    print_server_settings "$distro" 'data-dir|disable-apiserver|disable-etcd|datastore-endpoint|https-listen-port' |
        sed -e 's/^datastore-endpoint=..*/datastore-endpoint=set/' -e "s/^/setting=$distro /"
done
units=$($limit systemctl show --no-pager -p Id,LoadState,ActiveState,SubState,KillMode,NRestarts -- \
    rke2-server.service k3s.service kubelet.service etcd.service "$@" 2>/dev/null </dev/null)
status=$?
# 137: killed at the time limit. Where systemd runs, no other failure means that there are no units either.
if [ $status -eq 137 ] || { [ $status -ne 0 ] && [ -d /run/systemd/system ]; }; then
    echo are_units_unread=yes
fi
printf '%s\n' "$units" | sed 's/^/unit=/'
# After a timeout, systemctl is not asked again.
etcd_unit=''
case $units in *Id=etcd.service*)
    etcd_unit=$($limit systemctl show --no-pager -p ExecStart,EnvironmentFiles -- etcd.service 2>/dev/null </dev/null)
    ;;
esac
server=$(printf '%s\n' "$etcd_unit" | sed -n 's|^ExecStart={ path=\([^ ]*/etcd\) .*|\1|p' | head -n 1)
# A wrapper script may start the member itself, whatever its arguments.
if [ -n "$server" ] && [ "$($limit head -c 4 "$server" 2>/dev/null </dev/null | tail -c 3)" = ELF ]; then
    $limit env -i "$server" --version 2>/dev/null </dev/null | sed -n '1s/.* /version=/p'
fi
# One flag per line, as --name=value. A value with a variable is unknown.
printf '%s\n' "$etcd_unit" | sed -n 's|^ExecStart=.* argv\[\]=[^ ]*/etcd\( [^;]*\) ;.*|\1|p' |
    sed 's/ -/;-/g' | tr ';' '\n' | grep -Ev '^[^ =]*(token|password|secret)|\$' |
    sed -n -e 's/^\([^ =]*\) /\1=/' -e 's/^-/unit-flag=-/p'
{
    # The unit's own files come last, and so take precedence.
    printf '%s\n' /etc/etcd.env /etc/default/etcd /etc/etcd/etcd.conf
    printf '%s\n' "$etcd_unit" | sed -n 's/^EnvironmentFiles\{0,1\}=\(.*\) (ignore_errors=.*/\1/p'
} | while read -r file; do
    grep -hEs '^ETCD_[A-Z_]+=' -- "$file" </dev/null
done | grep -Ev 'TOKEN|PASSWORD|SECRET' | sed 's/^/env=/'
for socket in /run/k3s/containerd/containerd.sock /run/containerd/containerd.sock \
    /run/crio/crio.sock /var/run/dockershim.sock; do
    [ -S "$socket" ] && echo "socket=$socket"
done
grep -Es '(containerd|crio|docker|dockershim|kine)\.sock$' /proc/net/unix </dev/null | sed 's/^/unix=/'
echo asked=yes
