# shellcheck shell=sh
# Print where the host sees the paths that etcd uses, and whether the host has a TLS client.
# $1: the root of etcd's process. Then the paths; each result is keyed by the path's position.
root=$1 position=0
shift
limit=''
command -v timeout >/dev/null 2>&1 && limit='timeout -s KILL 3'

# identify PATH: its device and inode.
identify() {
    $limit stat -L -c '%d:%i' -- "$1" 2>/dev/null </dev/null
}

for path; do
    position=$((position + 1))
    # OpenShift mounts etcd's certificates from this directory.
    openshift=/etc/kubernetes/static-pod-resources/etcd-certs${path#/etc/kubernetes/static-pod-certs}
    # An absolute symbolic link cannot be followed below another process's root.
    inode=$(identify "$root$path") || { [ -L "$root$path" ] && inode=$(identify "$path"); } || continue
    for candidate in "$path" "$openshift" "$root$path"; do
        [ "$(identify "$candidate")" = "$inode" ] || continue
        echo "$position=$candidate"
        break
    done
done
# The same programs as in guard/limits.sh. busybox's wget cannot verify a server.
if command -v curl >/dev/null 2>&1 || command -v openssl >/dev/null 2>&1 ||
    wget --help 2>&1 </dev/null | grep -q -e --ca-certificate; then
    echo tls_client=yes
else
    echo tls_client=no
fi
