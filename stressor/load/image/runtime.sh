# shellcheck shell=sh disable=SC2154 # set by the caller
# Functions for the node's container runtime. The caller sets:
#   runtime  the runtime that the Node reports: containerd, cri-o or docker
#   image    the full image reference
#   root     a prefix for the paths below; empty except in tests
set -u
export LC_ALL=C
# sudo's secure_path may omit /usr/local/bin, where k3s and upstream containerd are installed.
PATH=$PATH:$root/usr/local/bin:$root/opt/bin

find_containerd_socket() {
    # The kubelet's own setting comes first: a node may run a second containerd, for example Docker's.
    configured=$(cat "$root/var/lib/kubelet/kubeadm-flags.env" "$root/var/lib/kubelet/instance-config.yaml" \
        "$root/var/lib/kubelet/config.yaml" 2>/dev/null |
        sed -n 's|.*[rR]untime-\{0,1\}[eE]ndpoint[=:] *"\{0,1\}unix://\([^" ]*\).*|\1|p' | head -n 1)
    for path in "$configured" /run/k3s/containerd/containerd.sock /run/k0s/containerd.sock \
        /run/containerd/containerd.sock; do
        socket=$root$path
        [ -S "$socket" ] && return 0
    done
    return 1
}

find_ctr() {
    for ctr in "$root/var/lib/rancher/rke2/bin/ctr" "$root/var/lib/rancher/k3s/data/current/bin/ctr" \
        "$(command -v ctr)"; do
        [ -x "$ctr" ] && return 0
    done
    # With a custom data directory, RKE2 and k3s keep ctr next to the running containerd.
    for pid in $(pidof containerd 2>/dev/null); do
        ctr=$(dirname "$(readlink "$root/proc/$pid/exe")")/ctr
        [ -x "$ctr" ] && return 0
    done
    return 1
}

# Sets `problem` and fails if the runtime has no usable client.
find_client() {
    problem=
    case $runtime in
    containerd)
        find_containerd_socket || problem="no containerd socket was found"
        find_ctr || problem="containerd's client ctr is not installed"
        ;;
    cri-o) client=podman ;;
    docker) client=docker ;;
    *) problem="the container runtime '$runtime' is not supported" ;;
    esac
    if [ -z "$problem" ] && [ "$runtime" != containerd ]; then
        command -v "$client" >/dev/null || problem="$client is not installed"
    fi
    [ -z "$problem" ]
}

exec_client() {
    [ "$runtime" = containerd ] && exec "$ctr" --address "$socket" --namespace k8s.io "$@"
    exec "$client" "$@"
}

run_client() { (exec_client "$@"); }

# guard/kill.sh rewrites this file whenever `stressor abort` stops all runs.
print_last_abort() { stat -c %y "$root/run/stressor/all/proof" 2>/dev/null; }

print_store_dir() {
    case $runtime in
    containerd) run_client plugins ls --detailed 'id==content' | awk '$1 == "root" { print $2; exit }' ;;
    cri-o) run_client info --format '{{.Store.GraphRoot}}' ;;
    docker) run_client info --format '{{.DockerRootDir}}' ;;
    esac
}
