# shellcheck shell=sh
# shellcheck disable=SC2034,SC2153,SC2154 # the pieces share their variables; the whole is checked too
# shellcheck disable=SC2015 # "A and B, else C" is meant
# Raises the CPU weight of a one-shot kill, whose cgroup the guard uses too, and of load that is slow to exit.

# cpu_cgroup -> WEIGHT_MNT WEIGHT_FILE WEIGHT_DEFAULT WEIGHT_TOP.
# On v2, the cpu controller must be enabled below the root.
cpu_cgroup() {
    if [ -n "$CPU_MNT" ]; then
        WEIGHT_MNT=$CPU_MNT WEIGHT_FILE=cpu.shares WEIGHT_DEFAULT=1024 WEIGHT_TOP=262144
        return 0
    fi
    [ -n "$V2_MNT" ] && line "$V2_MNT/cgroup.subtree_control" || return 1
    case " $LINE " in *' cpu '*) ;; *) return 1 ;; esac
    WEIGHT_MNT=$V2_MNT WEIGHT_FILE=cpu.weight WEIGHT_DEFAULT=100 WEIGHT_TOP=10000
}

# raise_exit_weight DIR PID: give a killed cgroup that still has PID, and its pod, the kernel's default weight. A load
# pod requests so little that it would take minutes to free its memory on a busy node. More could starve etcd beside it.
raise_exit_weight() {
    # On v1, /proc no longer shows the cgroups of an exiting process.
    cpu_cgroup && find_twin_cgroup "$WEIGHT_MNT" "$1" "$2" || return 0
    raise_weight_to_default "$TWIN"
    rw_dir=${TWIN%/*}
    case ${rw_dir##*/} in pod*-*-* | kubepods*-pod*.slice) raise_weight_to_default "$rw_dir" ;; esac
    return 0
}

raise_weight_to_default() {
    line "$1/$WEIGHT_FILE" && [ "$LINE" -lt "$WEIGHT_DEFAULT" ] && put "$1/$WEIGHT_FILE" "$WEIGHT_DEFAULT"
}

# weight_path BASE -> W_PATH: its path in the CPU hierarchy.
weight_path() {
    W_PATH=/
    { while IFS= read -r wp_line; do
        wp_rest=${wp_line#*:}
        case $WEIGHT_FILE,${wp_rest%%:*}, in
        cpu.shares,cpu,* | cpu.shares,*,cpu,* | cpu.weight,,) W_PATH=${wp_rest#*:} ;;
        esac
    done <"$1/cgroup"; } 2>/dev/null
    return 0
}

# boost_cpu FORK: move this shell, not its sshd, to the maximum-weight cgroup during a one-shot kill. FORK=no forbids
# forking. On a saturated host a login gets almost no CPU: at 64 to 1, nothing was dead after a minute.
boost_cpu() {
    [ -z "${BOOST_DIR:-}" ] && cpu_cgroup || return 0
    hu_dir=$WEIGHT_MNT/stressor-guard BOOST_RMDIR_TRIES=1
    if [ "$1" != no ] && [ ! -d "$hu_dir" ]; then
        { mkdir "$hu_dir"; } 2>/dev/null && BOOST_RMDIR_TRIES=10
        put "$hu_dir/$WEIGHT_FILE" "$WEIGHT_TOP"
    fi
    weight_path "/proc/$ME"
    # The previous shell in this process already moved it.
    case $W_PATH in /stressor-guard) W_PATH=/ ;; esac
    put "$hu_dir/cgroup.procs" "$ME" && BOOST_DIR=$hu_dir BOOSTED_FROM=$WEIGHT_MNT$W_PATH
}

# unboost_cpu: move back, so that the late-start loop does not keep the maximum weight for hours, and remove the cgroup.
# Its creator waits for others to leave. A guard in it keeps it in place.
unboost_cpu() {
    [ -n "${BOOST_DIR:-}" ] || return 0
    put "$BOOSTED_FROM/cgroup.procs" "$ME" || put "$WEIGHT_MNT/cgroup.procs" "$ME"
    while [ "$BOOST_RMDIR_TRIES" -gt 0 ] && can_fork; do
        { rmdir "$BOOST_DIR"; } 2>/dev/null && break
        BOOST_RMDIR_TRIES=$((BOOST_RMDIR_TRIES - 1))
        [ "$BOOST_RMDIR_TRIES" -eq 0 ] || pause 0.05
    done
    BOOST_DIR=''
}
