# shellcheck shell=sh
# Imitate a full node. $1: a new directory, which gets $2 mounts. $3: sleeping processes, which exit after $4 seconds.
set -eu
directory=$1 mounts=$2 processes=$3 lifetime_s=$4

# add_mounts COUNT: each recursive bind doubles the tree, so that thousands of mounts take a few calls.
add_mounts() {
    if [ "$1" -eq 1 ]; then
        mount -t tmpfs crowd "$directory"
        mount --make-private "$directory"
        return
    fi
    add_mounts $(($1 / 2))
    mkdir "$directory/pod-volumes-$1" "$directory/volume-$1"
    mount --rbind "$directory" "$directory/pod-volumes-$1"
    if [ $(($1 % 2)) -eq 1 ]; then mount -t tmpfs crowd "$directory/volume-$1"; fi
}

mkdir -p "$directory"
# As in a container, the processes get their own root with about 20 mounts, and do not hold the node's mounts open.
unshare --mount --propagation private sh -eus "$directory" "$processes" "$lifetime_s" <<'END'
root=$1 remaining=$2 lifetime_s=$3 per_namespace=14
mount -t tmpfs crowd "$root"
cd "$root"
for name in bin sbin lib lib64 usr dev proc; do
    [ -d "/$name" ] || continue
    mkdir "$name"
    mount --bind "/$name" "$name"
done
for number in $(seq 12); do
    mkdir "volume-$number"
    mount -t tmpfs crowd "volume-$number"
done
mkdir old-root
pivot_root . old-root
umount --lazy /old-root
while [ "$remaining" -gt 0 ]; do
    count=$((remaining < per_namespace ? remaining : per_namespace))
    unshare --mount sh -ec 'for _ in $(seq "$1"); do sleep "$2" >/dev/null 2>&1 & done' sh "$count" "$lifetime_s"
    remaining=$((remaining - count))
done
END
if [ "$mounts" -gt 0 ]; then add_mounts "$mounts"; fi
