# shellcheck shell=sh
# Print the certificates of the programs in the arguments: kube-apiserver, etcd, or both. Never print a key.
limit=''
command -v timeout >/dev/null 2>&1 && limit='timeout -s KILL 3'
count=0
grep -qs '^OPENSHIFT_VERSION=' /etc/os-release </dev/null && echo openshift=yes

# $1: a path. $2: the root of the process that named it.
print_certificate() {
    file=$2$1
    [ -f "$file" ] || return 0
    count=$((count + 1))
    echo "path=$1"
    $limit sed -n "/^-----BEGIN CERTIFICATE/,/^-----END CERTIFICATE/s/^/pem:$count=/p" "$file" 2>/dev/null </dev/null
}

# List the certificate files that a process names in its flags, its environment or its configuration file.
list_named_paths() {
    words=$($limit cat "$1/cmdline" "$1/environ" 2>/dev/null </dev/null | tr '\000' '\n' |
        sed '/^--[a-z-]*file$/{N;s/\n/=/;}')
    printf '%s\n' "$words" | sed -nE \
        -e 's/^--(tls-cert-file|etcd-certfile|kubelet-client-certificate|proxy-client-cert-file)=//p' \
        -e 's/^(--(peer-)?cert-file|ETCD_(PEER_)?CERT_FILE)=//p'
    config=$(printf '%s\n' "$words" | sed -n 's/^--config-file=//p')
    [ -f "$1/root$config" ] && $limit sed -n 's/^ *cert-file: *//p' "$1/root$config" 2>/dev/null </dev/null | tr -d "\"'"
}

# Where kubeadm, k3s and RKE2 keep them. k3s embeds both programs, and a server may be down because of its certificate.
list_usual_paths() {
    case $1 in
        etcd) kubeadm='etcd/server etcd/peer' rancher='etcd/server-client etcd/peer-server-client' ;;
        *)
            kubeadm='apiserver apiserver-etcd-client apiserver-kubelet-client front-proxy-client'
            rancher='serving-kube-apiserver client-kube-apiserver client-auth-proxy'
            ;;
    esac
    for name in $kubeadm; do echo "/etc/kubernetes/pki/$name.crt"; done
    for name in $rancher; do
        echo "/var/lib/rancher/k3s/server/tls/$name.crt"
        echo "/var/lib/rancher/rke2/server/tls/$name.crt"
    done
}

for program; do
    before=$count
    matches=$(grep -lsx "$program" /proc/[0-9]*/comm </dev/null)
    for comm in $matches; do
        process=${comm%/comm}
        # A server in a pod's network is a workload.
        [ "$(readlink "$process/ns/net" 2>/dev/null)" = "$(readlink /proc/1/ns/net 2>/dev/null)" ] || continue
        for path in $(list_named_paths "$process"); do print_certificate "$path" "$process/root"; done
    done
    [ "$count" -gt "$before" ] && continue
    for path in $(list_usual_paths "$program"); do print_certificate "$path" ''; done
done
