# shellcheck shell=sh
# shellcheck disable=SC2034,SC2153,SC2154 # the pieces share their variables; the whole is checked too
# shellcheck disable=SC2015,SC2094 # "A and B, else C" is meant; the files are the kernel's
# Identifies the load processes of RUN ("all": any run) by their marks. A mark counts only in a mount namespace other
# than the host's and the guard's, or in a transient scope of the run.

# find_host_ns -> HOST_NS: a link to the host's mount namespace. Uses PID 1, or kthreadd if PID 1 has more capabilities
# (which hides its links even from root). False if neither works: then only the guard's namespace is excluded.
find_host_ns() {
    HOST_NS=/proc/1/ns/mnt
    [ -e "$HOST_NS" ] && return 0
    HOST_NS=/proc/2/ns/mnt
    [ -e "$HOST_NS" ] && pstat /proc/2 && [ "$P_COMM,$P_PPID" = kthreadd,0 ] && return 0
    HOST_NS=/proc/self/ns/mnt
    return 1
}

# has_own_ns BASE: true if the process has a separate mount namespace, or none (a zombie or an exiting process).
has_own_ns() {
    # shellcheck disable=SC3013
    ! [ "$1/ns/mnt" -ef "$HOST_NS" ] && ! [ "$1/ns/mnt" -ef /proc/self/ns/mnt ]
}

# is_target_run ID: true if ID is the targeted run.
is_target_run() {
    [ "$1" = "$RUN" ] || { [ "$RUN" = all ] && is_run_id "$1"; }
}

# mount_mark ID PARENT DEVICE ROOT POINT (a mountinfo line): true for a mount of the emptyDir volume stressor-<id>.
# Mount points in the kubelet's directories (subPath, medium Memory) do not count, because every daemon that sees the
# host's mounts has them.
mount_mark() {
    case ${5:-} in */volume-subpaths/* | *~empty-dir/*) return 1 ;; esac
    case ${4:-} in *~empty-dir/stressor-*) ;; *) return 1 ;; esac
    mm_id=${4##*~empty-dir/stressor-}
    is_target_run "${mm_id%%/*}"
}

# read_mount_view BASE -> VIEW: "POINT:ID" of the first mount that it sees; empty and false if unreadable. Mount IDs are
# unique on a host, so processes with the same view have the same namespace and root, and thus the same mount table.
# The namespace alone is not enough, because a chroot hides mounts.
read_mount_view() {
    mv_head='' mv_rest=''
    # An overlay's line can have thousands of bytes, and busybox makes two system calls for each.
    # shellcheck disable=SC2229
    [ "$READ_D" = no ] || read -r "$READ_BYTES" 32 mv_head <"$1/mountinfo"
    # shellcheck disable=SC2086
    split_mount_line $mv_head
    [ -n "$mv_rest" ] || read -r mv_id lib_x lib_x lib_x mv_point mv_rest <"$1/mountinfo"
    VIEW=${mv_rest:+$mv_point:$mv_id}
    [ -n "$VIEW" ]
}

# split_mount_line FIELD...: a field after the mount point shows that the mount point is complete.
split_mount_line() {
    mv_id=$1 mv_point=$5 mv_rest=$6
}

# mountinfo_marked BASE: 0 marked, 1 not, 2 unreadable or empty. Reads the table of an unmarked view once, until the
# caller clears UNMARKED_VIEWS. A mark is never taken from the view alone: the kernel reuses the mount IDs of load that
# was just killed, and another container would die for it.
mountinfo_marked() {
    read_mount_view "$1" 2>/dev/null || return 2
    set_has UNMARKED_VIEWS "$VIEW" && return 1
    # shellcheck disable=SC3013
    [ "$VIEW" = "${MOUNTED_VIEW:-}" ] && [ "$1/ns/mnt" -ef "$MOUNTED_BASE/ns/mnt" ] && return 0
    # shellcheck disable=SC2088
    find_line "$1/mountinfo" '~empty-dir/stressor-' mount_mark
    mi_status=$?
    case $mi_status in
    0) MOUNTED_VIEW=$VIEW MOUNTED_BASE=$1 ;;
    1) set_add UNMARKED_VIEWS "$VIEW" ;;
    esac
    return $mi_status
}

# forget_namespaces: PIDs and mount IDs are reused, so what is known about them holds for one scan or kill only.
forget_namespaces() {
    REPS='' LAST_REP='' NEAR='' MOUNTED_VIEW=''
    set_clear UNMARKED_VIEWS
}

# add_rep BASE -> REPS, LAST_REP: marked processes that represent the load's mount namespaces.
add_rep() {
    has_own_ns "$1" || return 0
    # shellcheck disable=SC3013
    if [ -e "${LAST_REP:-/none}/ns/mnt" ] && ! [ "$1/ns/mnt" -ef "$LAST_REP/ns/mnt" ]; then REPS="$REPS $LAST_REP"; fi
    LAST_REP=$1
}

# environ_marked BASE: 0 marked, 1 not, 2 unreadable or empty, 3 ambiguous (dash drops the NUL separators, so a match
# may be part of another entry). May block on a stuck process.
environ_marked() {
    em_found=2 em_entry=''
    if [ "$READ_D" = yes ]; then
        {
            # shellcheck disable=SC3045
            while IFS= read -r -d '' em_entry || [ -n "$em_entry" ]; do
                em_found=1
                case $em_entry in STRESSOR_RUN=*) is_target_run "${em_entry#STRESSOR_RUN=}" && return 0 ;; esac
                em_entry=''
            done <"$1/environ"
        } 2>/dev/null
    else
        {
            while IFS= read -r em_entry || [ -n "$em_entry" ]; do
                em_found=1
                case $em_entry in *STRESSOR_RUN=*) return 3 ;; esac
                em_entry=''
            done <"$1/environ"
        } 2>/dev/null
    fi
    return $em_found
}

# is_run_scope PATH: true if it is in a scope that can only belong to a targeted run. Run IDs may contain hyphens, so
# stressor-a-b.scope is ambiguous and also needs the environ mark. For "all", the run must have a directory on this
# host, because an operator may have named an unrelated scope stressor-SOMETHING.
is_run_scope() {
    sn_rest=$1/
    while :; do
        case $sn_rest in */stressor-*.scope/*) sn_rest=${sn_rest#*/stressor-} ;; *) return 1 ;; esac
        sn_unit=${sn_rest%%/*}
        case $sn_unit in *.scope) sn_run=${sn_unit%.scope} ;; *) continue ;; esac
        sn_run=${sn_run%%_*}
        if [ "$RUN" = all ]; then
            is_run_id "$sn_run" && [ -d "$BASE/$sn_run" ] && return 0
        elif [ "$sn_run" = "$RUN" ]; then
            return 0
        fi
    done
}

# is_load_process BASE: true if it has the mount mark or shares a mount namespace with a marked process. REPS comes last,
# because it may hold hundreds. Builtins only, and never reads the process's memory.
is_load_process() {
    [ -e "$1/ns/mnt" ] && has_own_ns "$1" || return 1
    # shellcheck disable=SC3013
    [ "$1/ns/mnt" -ef "${NEAR:-/none}/ns/mnt" ] && return 0
    mountinfo_marked "$1" && add_rep "$1" && return 0
    for ol_rep in ${LAST_REP:-} $REPS; do
        # shellcheck disable=SC3013
        [ "$1/ns/mnt" -ef "$ol_rep/ns/mnt" ] && return 0
    done
    return 1
}

# cgroup_marked BASE: 0 in a scope of the run or in a stored pod, 1 not, 3 in a scope where the environ mark decides.
cgroup_marked() {
    read_cgroup_paths "$1" || return 1
    [ -n "$PODS" ] && has_own_ns "$1" && is_stored_pod "$IN_ALL" && return 0
    case $IN_ALL in */stressor-*) ;; *) return 1 ;; esac
    cm_status=1
    for cm_path in $IN_ALL; do
        is_run_scope "$cm_path" && return 0
        case $cm_path/ in */stressor-*.scope/*) cm_status=3 ;; esac
    done
    return $cm_status
}
