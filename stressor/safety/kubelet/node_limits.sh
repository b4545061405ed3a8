# shellcheck shell=sh
# Print the host's CPUs and memory, and the limits of the cgroups above the pods, for cgroup v1 and v2.
# $1: the cgroup mount point. $2: the proc mount point.
sed -n 's/^cpu[0-9].*/cpu=online/p' "$2/stat" </dev/null
sed 's/^/meminfo=/' "$2/meminfo" </dev/null

print_cgroup() {
    [ -d "$1" ] || return 0
    for name in cpu.max cpu.cfs_quota_us cpu.cfs_period_us cpuset.cpus.effective cpuset.effective_cpus \
        memory.max memory.high memory.current memory.limit_in_bytes memory.usage_in_bytes; do
        [ -e "$1/$name" ] || continue
        value=$(cat "$1/$name" 2>/dev/null </dev/null) || value=unreadable
        echo "cgroup=$name|$value|$1"
    done
    # In cgroup v1 only the total includes the children, and it comes last.
    value=$(sed -n 's/^\(total_\)\{0,1\}inactive_file //p' "$1/memory.stat" 2>/dev/null </dev/null | tail -n 1)
    echo "cgroup=inactive_file|$value|$1"
}

# The kubelet's --cgroup-root can move kubepods down, so print every level from there to the root.
print_hierarchy() {
    print_cgroup "$1"
    for pods in "$1"/*kubepods "$1"/*kubepods.slice "$1"/*/*kubepods "$1"/*/*kubepods.slice; do
        while [ -d "$pods" ] && [ "$pods" != "$1" ]; do
            print_cgroup "$pods"
            pods=${pods%/*}
        done
    done
}

if [ -e "$1/cgroup.controllers" ]; then
    print_hierarchy "$1"
else
    for controller in cpu cpuset memory; do print_hierarchy "$1/$controller"; done
fi
