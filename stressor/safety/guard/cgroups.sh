# shellcheck shell=sh
# shellcheck disable=SC2034,SC2153,SC2154 # the pieces share their variables; the whole is checked too
# shellcheck disable=SC2015,SC2094 # "A and B, else C" is meant; the files are the kernel's
# cgroups: find their mounts, locate a process and kill a cgroup.

# find_cgroup_mounts -> FREEZER_MNT BLKIO_MNT PIDS_MNT CPU_MNT V2_MNT (empty if not mounted).
find_cgroup_mounts() {
    FREEZER_MNT='' BLKIO_MNT='' PIDS_MNT='' CPU_MNT='' V2_MNT=''
    read_cgroup_paths /proc/self
    find_line /proc/self/mounts ' cgroup' note_cgroup_mount
    return 0
}

# note_cgroup_mount SOURCE POINT TYPE OPTIONS: true once every hierarchy that this process is in has a mount. They come
# early in the table, and the rest of it would delay the kill.
note_cgroup_mount() {
    case $2 in *\\*) return 1 ;; esac
    [ "$3" != cgroup2 ] || V2_MNT=${V2_MNT:-$2}
    case $3,$4, in cgroup,*,freezer,*) FREEZER_MNT=${FREEZER_MNT:-$2} ;; esac
    case $3,$4, in cgroup,*,blkio,*) BLKIO_MNT=${BLKIO_MNT:-$2} ;; esac
    case $3,$4, in cgroup,*,pids,*) PIDS_MNT=${PIDS_MNT:-$2} ;; esac
    case $3,$4, in cgroup,*,cpu,*) CPU_MNT=${CPU_MNT:-$2} ;; esac
    nc_wanted=${IN_V2:+2}${IN_FREEZER:+f}${IN_BLKIO:+b}${IN_PIDS:+p}${IN_CPU:+c}
    nc_found=${V2_MNT:+2}${FREEZER_MNT:+f}${BLKIO_MNT:+b}${PIDS_MNT:+p}${CPU_MNT:+c}
    [ -n "$nc_wanted" ] && [ "$nc_found" = "$nc_wanted" ]
}

# read_cgroup_paths BASE -> IN_FREEZER IN_BLKIO IN_PIDS IN_CPU IN_V2 IN_ALL, from /proc/PID/cgroup. Paths are never
# derived from a pod UID: cgroup drivers differ, and a wrong guess would look like an empty cgroup.
read_cgroup_paths() {
    IN_FREEZER='' IN_BLKIO='' IN_PIDS='' IN_CPU='' IN_V2='' IN_ALL=''
    {
        while IFS=: read -r lib_x pt_names pt_path; do
            IN_ALL="$IN_ALL $pt_path "
            case ,$pt_names, in ,,) IN_V2=$pt_path ;; *,freezer,* | *,blkio,* | *,pids,* | *,cpu,*)
                case ,$pt_names, in *,cpu,*) IN_CPU=$pt_path ;; esac
                case ,$pt_names, in *,freezer,*) IN_FREEZER=$pt_path ;; esac
                case ,$pt_names, in *,blkio,*) IN_BLKIO=$pt_path ;; esac
                case ,$pt_names, in *,pids,*) IN_PIDS=$pt_path ;; esac
                ;;
            esac
        done <"$1/cgroup"
    } 2>/dev/null
    [ -n "$IN_ALL" ]
}

# read_own_cgroups -> OWN_PIDS OWN_V2
read_own_cgroups() {
    read_cgroup_paths /proc/self
    OWN_PIDS=$IN_PIDS OWN_V2=$IN_V2
}

# is_usable_path PATH: true if it is below the root, not deleted, inside this cgroup namespace and a single word.
is_usable_path() {
    # shellcheck disable=SC2221,SC2222
    case $1 in '' | / | *..* | *' '* | *'	'* | *[*?]* | *\[* | *\\*) return 1 ;; /*) return 0 ;; esac
    return 1
}

# list_cgroup_pids DIR -> LISTED: the PIDs directly in DIR. Uses one read if possible: line by line, bash seeks after
# each line and the kernel regenerates the file, which took 0.25 s for 1,000 PIDs.
list_cgroup_pids() {
    LISTED=''
    if [ "$READ_D" = yes ]; then
        # shellcheck disable=SC3045
        { IFS= read -r -d '' LISTED <"$1/cgroup.procs"; } 2>/dev/null
        # shellcheck disable=SC2086
        set -- $LISTED
        LISTED=$*
    else
        # Extend a short string, because each append copies it.
        ls_part=''
        { while read -r ls_pid; do
            ls_part="$ls_part $ls_pid"
            [ "${#ls_part}" -lt 1000 ] || LISTED=$LISTED$ls_part ls_part=''
        done <"$1/cgroup.procs"; } 2>/dev/null
        LISTED=$LISTED$ls_part
    fi
    return 0
}

# has_cgroup_pid DIR PID: true if the kernel lists PID directly in DIR.
has_cgroup_pid() {
    list_cgroup_pids "$1"
    case " $LISTED " in *" $2 "*) return 0 ;; esac
    return 1
}

# cgroup_of BASE -> KIND (v1|v2) and CG (its directory), only if the kernel confirms membership. Confirmed paths are
# cached in CONFIRMED_CGROUPS.
cgroup_of() {
    KIND='' CG=''
    read_cgroup_paths "$1" || return 1
    pid_of "$1"
    if [ -n "$FREEZER_MNT" ] && is_usable_path "$IN_FREEZER" && is_confirmed_cgroup "$FREEZER_MNT$IN_FREEZER"; then
        KIND=v1 CG=$FREEZER_MNT$IN_FREEZER
    elif [ -n "$V2_MNT" ] && is_usable_path "$IN_V2" && is_confirmed_cgroup "$V2_MNT$IN_V2"; then
        KIND=v2 CG=$V2_MNT$IN_V2
    fi
    [ -n "$CG" ]
}

# is_confirmed_cgroup DIR: true if DIR contains PID, or was already confirmed for another process.
is_confirmed_cgroup() {
    set_has CONFIRMED_CGROUPS "$1" && return 0
    has_cgroup_pid "$1" "$PID" && set_add CONFIRMED_CGROUPS "$1"
}

# list_cgroup_tree DIR -> TREE (DIR and its descendants), PIDS (all their processes), ODD (yes if a descendant has an
# unusable name, such as one escaped by systemd).
list_cgroup_tree() {
    TREE=$1 PIDS='' ODD=no tr_level=$1
    while [ -n "$tr_level" ]; do
        tr_next=''
        for tr_dir in $tr_level; do
            set +f
            for tr_sub in "$tr_dir"/*/ "$tr_dir"/.[!.]*/ "$tr_dir"/..?*/; do
                [ -d "$tr_sub" ] || continue
                if is_usable_path "$tr_sub"; then tr_next="$tr_next ${tr_sub%/}"; else ODD=yes; fi
            done
            set -f
        done
        TREE=$TREE$tr_next tr_level=$tr_next
    done
    for tr_dir in $TREE; do
        list_cgroup_pids "$tr_dir"
        PIDS="$PIDS $LISTED"
    done
}

# is_load_only DIR -> WHOLE (yes|no), QUALIFIED, TREE, PIDS, LOOKED_AT (DIR): true if DIR can be killed as a whole. A
# process qualifies if it shares a mount namespace with a marked process (REPS), or if DIR is in a scope of the run. A
# process outside this PID namespace is listed as 0 and never qualifies.
is_load_only() {
    list_cgroup_tree "$1"
    LOOKED_AT=$1 QUALIFIED='' wh_part='' wh_all=yes
    [ "$ODD" = no ] || wh_all=no
    for wh_pid in $PIDS; do
        case $wh_pid in 0 | 1 | "$$" | "$ME") wh_all=no && continue ;; esac
        # The first test is a shortcut for the usual case, with one comparison instead of five.
        # shellcheck disable=SC3013
        if [ "/proc/$wh_pid/ns/mnt" -ef "${NEAR:-/none}/ns/mnt" ] || is_run_scope "$1" ||
            is_load_process "/proc/$wh_pid"; then
            wh_part="$wh_part $wh_pid"
            [ "${#wh_part}" -lt 1000 ] || QUALIFIED=$QUALIFIED$wh_part wh_part=''
        elif [ -e "/proc/$wh_pid/ns/mnt" ]; then
            wh_all=no
        fi
    done
    QUALIFIED=$QUALIFIED$wh_part
    if [ -n "${NEAR:-}" ] && ! has_own_ns "$NEAR"; then
        # Its PID now belongs to a host process, so the shortcut was not valid.
        NEAR=''
        is_load_only "$1"
        return
    fi
    [ -n "$QUALIFIED" ] || wh_all=no
    WHOLE=$wh_all
    [ "$WHOLE" = yes ]
}

# lift_io_limits_v2, lift_io_limits_v1 DIR...: remove I/O limits. fio throttled to 128 KiB/s took 16 s to die after
# SIGKILL, against 8 ms without the limit.
lift_io_limits_v2() {
    for li_dir in "$@"; do
        {
            while read -r li_dev lib_x; do
                put "$li_dir/io.max" "$li_dev rbps=max wbps=max riops=max wiops=max"
            done <"$li_dir/io.max"
        } 2>/dev/null
    done
}

lift_io_limits_v1() {
    for li_dir in "$@"; do
        for li_what in read_bps write_bps read_iops write_iops; do
            li_file=$li_dir/blkio.throttle.${li_what}_device
            { while read -r li_dev lib_x; do put "$li_file" "$li_dev 0"; done <"$li_file"; } 2>/dev/null
        done
    done
}

# find_twin_cgroup MOUNT DIR PID -> TWIN: the cgroup with the path of DIR in the hierarchy at MOUNT. False unless the
# kernel lists PID in it. Container runtimes use one path in all hierarchies.
find_twin_cgroup() {
    TWIN=$1${2#"${FREEZER_MNT:-$V2_MNT}"}
    has_cgroup_pid "$TWIN" "$3"
}

# lift_blkio_limits DIR PID: on v1, blkio is a separate hierarchy, so that cgroup must also contain only load.
lift_blkio_limits() {
    [ -n "$BLKIO_MNT" ] || return 0
    # To read a pod's paths from /proc would take busybox as long as all the rest of its kill.
    if ! find_twin_cgroup "$BLKIO_MNT" "$1" "$2"; then
        read_cgroup_paths "/proc/$2" && is_usable_path "$IN_BLKIO" || return 0
        TWIN=$BLKIO_MNT$IN_BLKIO
        has_cgroup_pid "$TWIN" "$2" || return 0
    fi
    # shellcheck disable=SC2086
    is_load_only "$TWIN" && lift_io_limits_v1 $TREE
    return 0
}

# kill_pids PID...: send SIGKILL, and record each PID that received it.
kill_pids() {
    for sh_pid in "$@"; do
        case $sh_pid in '' | 0 | 1 | *[!0-9]*) continue ;; esac
        kill -9 "$sh_pid" && record_killed "$sh_pid"
    done 2>/dev/null
    return 0
}

# record_killed PID...: add them to the set KILLED, and to the file $TALLY, if set. The count then survives if this
# shell hangs and is killed.
record_killed() {
    for rk_pid in "$@"; do
        set_add KILLED "$rk_pid" && [ -n "${TALLY:-}" ] && { echo "$rk_pid" >>"$TALLY"; } 2>/dev/null
    done
    return 0
}

# kill_if_same BASE START: kill it unless the PID has been reused.
kill_if_same() {
    is_same_process "$1" "$2" || return 0
    pid_of "$1"
    kill_pids "$PID"
}

thaw() {
    for th_dir in "$@"; do put "$th_dir/freezer.state" THAWED; done
}

# kill_v1 DIR: freeze (to stop forks), SIGKILL, thaw (a frozen task ignores SIGKILL, runc #3217). Repeats until each of
# its processes has been sent the signal, at most 5 times. The caller has just checked DIR. FROZEN serves the EXIT trap,
# and the FROZEN_FILE file serves the parent if this shell gets SIGKILL.
kill_v1() {
    k1_round=0
    while [ "$k1_round" -lt 5 ]; do
        k1_round=$((k1_round + 1)) k1_look=0
        FROZEN=$TREE
        record_frozen "$1"
        put "$1/freezer.state" FROZEN
        while [ "$k1_look" -lt 40 ] && line "$1/freezer.state" && [ "$LINE" != FROZEN ]; do
            k1_look=$((k1_look + 1))
        done
        # Check again for processes that forked before the freeze, moved in, or are not load.
        # shellcheck disable=SC2086
        { is_load_only "$1" && kill_pids $PIDS; } || kill_pids $QUALIFIED
        # shellcheck disable=SC2086
        thaw $FROZEN $TREE
        record_frozen ''
        FROZEN=''
        list_cgroup_tree "$1"
        has_unsignalled_pid && is_load_only "$1" || break
    done
    # Thaw even if nothing was killed: an earlier freeze would keep dying processes alive.
    # shellcheck disable=SC2086
    thaw $TREE
}

# has_unsignalled_pid: true if one of PIDS is not in the set KILLED. A process cannot fork once SIGKILL is pending.
has_unsignalled_pid() {
    for hu_pid in $PIDS; do set_has KILLED "$hu_pid" || return 0; done
    return 1
}

# kill_v2 DIR: use cgroup.kill (Linux 5.14), which handles racing forks. Otherwise freeze, SIGKILL, thaw.
kill_v2() {
    # shellcheck disable=SC2086
    lift_io_limits_v2 $TREE
    if put "$1/cgroup.kill" 1; then
        # shellcheck disable=SC2086
        record_killed $PIDS
    else
        FROZEN_V2=$1
        record_frozen "$1"
        put "$1/cgroup.freeze" 1
        # shellcheck disable=SC2086
        { is_load_only "$1" && kill_pids $PIDS; } || kill_pids $QUALIFIED
    fi
    for k2_dir in $TREE; do put "$k2_dir/cgroup.freeze" 0; done
    [ -z "$FROZEN_V2" ] || record_frozen ''
    FROZEN_V2=''
}

# record_frozen DIR: write the frozen cgroup to the file $FROZEN_FILE, if set. An empty DIR clears it.
record_frozen() {
    [ -z "${FROZEN_FILE:-}" ] || put "$FROZEN_FILE" "$1"
}

# thaw_recorded FILE: thaw the cgroup that a killed shell left frozen. Otherwise its processes and pod could never exit.
thaw_recorded() {
    line "$1" && [ -n "$LINE" ] || return 0
    put "$1" ''
    list_cgroup_tree "$LINE"
    for me_dir in $TREE; do
        put "$me_dir/freezer.state" THAWED
        put "$me_dir/cgroup.freeze" 0
    done
}

# unfreeze: for the EXIT trap. Thaws everything that this shell froze.
unfreeze() {
    # shellcheck disable=SC2086
    [ -z "$FROZEN" ] || thaw $FROZEN
    [ -z "$FROZEN_V2" ] || put "$FROZEN_V2/cgroup.freeze" 0
}

# kill_cgroup KIND DIR [looked]: kill it as a whole if it contains only load, else process by process. `looked` skips
# the check (5 ms for 50 processes) because the caller has just made it.
kill_cgroup() {
    [ "${3:-}" = looked ] || is_load_only "$2"
    if [ "$WHOLE" = yes ]; then
        for kc_pid in $QUALIFIED; do
            lift_blkio_limits "$2" "$kc_pid"
            break
        done
        [ "$LOOKED_AT" = "$2" ] || is_load_only "$2"
        "kill_$1" "$2"
    else
        for kc_pid in $QUALIFIED; do
            pstat "/proc/$kc_pid" && kc_start=$P_START || continue
            is_load_process "/proc/$kc_pid" && kill_if_same "/proc/$kc_pid" "$kc_start"
        done
    fi
}
