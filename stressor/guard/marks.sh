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

# mount_mark ROOT POINT (mountinfo fields 4 and 5): true for the load's mount of the emptyDir volume stressor-<id>.
# Mount points in the kubelet's directories (subPath, medium Memory) do not count, because every daemon that sees the
# host's mounts has them.
mount_mark() {
    case $2 in */volume-subpaths/* | *~empty-dir/*) return 1 ;; esac
    case $1 in *~empty-dir/stressor-*) ;; *) return 1 ;; esac
    mm_id=${1##*~empty-dir/stressor-}
    is_target_run "${mm_id%%/*}"
}

# mountinfo_marked BASE: 0 marked, 1 not, 2 unreadable or empty.
mountinfo_marked() {
    mi_found=2
    {
        while read -r lib_x lib_x lib_x mi_root mi_point lib_x; do
            mi_found=1
            mount_mark "$mi_root" "$mi_point" && return 0
        done <"$1/mountinfo"
    } 2>/dev/null
    return $mi_found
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

# is_load_process BASE: true if it has the mount mark or shares a mount namespace with a marked process. NEAR is tried
# first, because REPS may hold hundreds. Builtins only, and never reads the process's memory.
is_load_process() {
    [ -e "$1/ns/mnt" ] || return 1
    has_own_ns "$1" || return 1
    for ol_rep in ${NEAR:-} $REPS; do
        # shellcheck disable=SC3013
        [ "$1/ns/mnt" -ef "$ol_rep/ns/mnt" ] && return 0
    done
    mountinfo_marked "$1" && REPS="$REPS $1"
}

# list_candidates -> CAND: the /proc entries on which a mark would count. A process whose main thread exited looks like
# a zombie while its other threads keep writing, so those threads are included.
list_candidates() {
    CAND=''
    set +f
    for ca_base in /proc/[0-9]*; do
        [ "$ca_base" != /proc/1 ] && has_own_ns "$ca_base" || continue
        if [ -e "$ca_base/ns/mnt" ]; then
            CAND="$CAND $ca_base"
            continue
        fi
        pstat "$ca_base" || continue
        case $P_STATE in Z | X | x) ;; *) CAND="$CAND $ca_base" ;; esac
        for ca_task in "$ca_base"/task/[0-9]*; do
            [ "${ca_task##*/}" != "${ca_base##*/}" ] && has_own_ns "$ca_task" && pstat "$ca_task" || continue
            case $P_STATE in Z | X | x) ;; *) CAND="$CAND $ca_task" ;; esac
        done
    done
    set -f
}

# in_scope BASE: 0 in a scope of the run by name, 1 not, 3 the environ mark decides.
in_scope() {
    read_cgroup_paths "$1" || return 1
    is_maybe=1
    for is_path in $IN_ALL; do
        is_run_scope "$is_path" && return 0
        case $is_path/ in */stressor-*.scope/*) is_maybe=3 ;; esac
    done
    return $is_maybe
}

# add_marked BASE -> TAKEN: add it to MARKED with its start time. TAKEN is empty if it is already listed or gone.
add_marked() {
    TAKEN=''
    case " $MARKED" in *" $1:"*) return 0 ;; esac
    pstat "$1" || return 0
    case $P_STATE in Z | X | x) return 0 ;; esac
    TAKEN=$1:$P_START
    MARKED="$MARKED $TAKEN"
    has_own_ns "$1" && REPS="$REPS $1"
    return 0
}

# kill_early: during a kill, kill each process and its cgroup as soon as it is found. A scan of 1,000 processes can
# exceed the 2 s limit, and would otherwise kill nothing.
kill_early() {
    [ "${KILL_EARLY:-no}" = yes ] && [ -n "$TAKEN" ] || return 0
    # Skip the pause per cgroup, because there may be hundreds of pods.
    QUICK=yes
    kill_entry "$TAKEN"
    QUICK=no
    save_killed_pids
}

# check_unreadable BASE: classify a process with a separate namespace and an unreadable environ, as seen briefly during
# exec or exit. It is UNCLEAR unless mountinfo decides or it started before the run was armed.
check_unreadable() {
    mountinfo_marked "$1"
    case $? in
    0) add_marked "$1" ;;
    2)
        pstat "$1" || return 0
        case $P_STATE in Z | X | x) return 0 ;; esac
        [ "$P_START" -ge "$ARMED" ] && UNCLEAR="$UNCLEAR $1:$P_START"
        ;;
    esac
    return 0
}

# root_mount BASE -> ROOT_MOUNT: the ID of its root mount, from the first line of mountinfo. False if that line is not
# the root, as in a chroot to a plain directory.
root_mount() {
    ROOT_MOUNT='' rm_point=''
    { read -r ROOT_MOUNT lib_x lib_x lib_x rm_point lib_x <"$1/mountinfo"; } 2>/dev/null
    [ -n "$ROOT_MOUNT" ] && [ "$rm_point" = / ]
}

# is_known_unmarked BASE: true if this scan found no mark for a process with the same mount namespace and root mount.
# The same root directory is not enough, because a bind mount of it shows fewer mounts. Newest first, because a
# container's processes have neighbouring PIDs.
is_known_unmarked() {
    for cl_entry in $CLEARED; do
        cl_base=${cl_entry%:*}
        # shellcheck disable=SC3013
        [ "$1/ns/mnt" -ef "$cl_base/ns/mnt" ] && [ "$1/root" -ef "$cl_base/root" ] &&
            root_mount "$1" && [ "$ROOT_MOUNT" = "${cl_entry##*:}" ] && return 0
    done
    return 1
}

# check_mounts_cached BASE: mountinfo_marked, once per namespace and root.
check_mounts_cached() {
    is_known_unmarked "$1" && return 1
    mountinfo_marked "$1"
    ml_found=$?
    if [ $ml_found -eq 1 ] && root_mount "$1"; then CLEARED="$1:$ROOT_MOUNT $CLEARED"; fi
    return $ml_found
}

# scan_with_builtins: scan without forking. Slow, and may block on a stuck process's environ.
scan_with_builtins() {
    CLEARED=''
    set +f
    for lb_base in /proc/[0-9]*; do
        in_scope "$lb_base"
        case $? in 0) add_marked "$lb_base" ;; 3) CAND="$CAND $lb_base" ;; esac
    done
    set -f
    for lb_base in $CAND; do
        check_mounts_cached "$lb_base" && add_marked "$lb_base" && continue
        environ_marked "$lb_base"
        case $? in
        0) add_marked "$lb_base" ;;
        2) check_unreadable "$lb_base" ;;
        3) pstat "$lb_base" && UNCLEAR="$UNCLEAR $lb_base:$P_START" ;;
        esac
    done
}

# grep_candidates FILE OPTION... PATTERN -> HITS: grep FILE of every entry in CAND. The exit code is useless, because a
# vanished process also gives 2. Instead a canary file that must match comes last, and the scan fails without it.
grep_candidates() {
    HITS='' hi_file=$1 hi_all=''
    [ -n "$CAND" ] || return 0
    shift
    # Build one string: as positional parameters, 1,000 files took bash 0.9 s of the scan's 2 s.
    for hi_base in $CAND; do hi_all="$hi_all $hi_base/$hi_file"; done
    # shellcheck disable=SC2086
    HITS=$($LIMIT grep "$@" -- $hi_all "$DIR/canary/$hi_file" </dev/null 2>/dev/null)
    case $HITS in *"$DIR/canary/$hi_file"*) ;; *) return 1 ;; esac
    HITS=${HITS%"$DIR/canary/$hi_file"*}
}

# scan_with_grep: scan all candidates with a few greps. False if the result is unreliable. KILL_ONLY=yes skips
# the work that only a proof needs.
scan_with_grep() {
    lg_own=$CAND lg_scoped=''
    lg_id=$RUN
    [ "$RUN" = all ] && lg_id='[a-z0-9][a-z0-9-]*'
    grep_candidates mountinfo -H "~empty-dir/stressor-${lg_id}[/ ]" || return 1
    lg_ifs=$IFS
    IFS='
'
    for lg_hit in $HITS; do
        IFS=$lg_ifs
        lg_base=${lg_hit%%/mountinfo:*}
        case ${KILL_ONLY:-no}" $KILLED " in yes*" ${lg_base#/proc/} "*) continue ;; esac
        # shellcheck disable=SC2086
        set -- ${lg_hit#*/mountinfo:}
        case $lg_base in /proc/*) mount_mark "${4:-}" "${5:-}" && add_marked "$lg_base" && kill_early ;; esac
    done
    IFS=$lg_ifs
    set +f
    for lg_base in /proc/[0-9]*; do lg_scoped="$lg_scoped $lg_base"; done
    set -f
    CAND=$lg_scoped lg_scoped=''
    grep_candidates cgroup -l '/stressor-[^/]*\.scope' || return 1
    for lg_hit in $HITS; do
        in_scope "${lg_hit%/cgroup}"
        case $? in
        0) add_marked "${lg_hit%/cgroup}" && kill_early ;;
        3) lg_scoped="$lg_scoped ${lg_hit%/cgroup}" ;;
        esac
    done
    CAND=$lg_own$lg_scoped
    grep_candidates environ -zlx "STRESSOR_RUN=$lg_id" || return 1
    for lg_hit in $HITS; do add_marked "${lg_hit%/environ}" && kill_early; done
    [ "${KILL_ONLY:-no}" = no ] || return 0
    grep_candidates environ -l '' || return 1
    lg_readable=$HITS
    for lg_base in $CAND; do
        case "
$lg_readable" in
        *"
$lg_base/environ
"*) ;;
        *) check_unreadable "$lg_base" ;;
        esac
    done
}

# scan -> MARKED, UNCLEAR ("BASE:START" each), HOW (grep|builtin). mountinfo cannot block on a stuck process, so its
# matches are killed before environ is read.
scan() {
    MARKED='' UNCLEAR='' REPS='' HOW=grep CONFIRMED_CGROUPS='' KILLED_CGROUPS=' '
    list_candidates
    sc_cand=$CAND
    if ! can_fork || ! scan_with_grep; then
        HOW=builtin CAND=$sc_cand UNCLEAR=''
        scan_with_builtins
    fi
    # shellcheck disable=SC2086
    scan_pods $sc_cand
    sc_unclear=$UNCLEAR UNCLEAR=''
    [ -z "$sc_unclear" ] || pause 0.03
    for sc_entry in $sc_unclear; do
        is_same_process "${sc_entry%:*}" "${sc_entry##*:}" || continue
        environ_marked "${sc_entry%:*}"
        case $? in
        0) add_marked "${sc_entry%:*}" ;;
        2) check_unreadable "${sc_entry%:*}" ;;
        3) UNCLEAR="$UNCLEAR $sc_entry" ;;
        esac
    done
}

# create_canary: create the files that every scan must match.
create_canary() {
    ca_id=$RUN
    [ "$RUN" = all ] && ca_id=canary
    [ -d "$DIR/canary" ] || mkdir -p "$DIR/canary" || return 1
    printf 'A=1\000STRESSOR_RUN=%s\000B=2\000' "$ca_id" >"$DIR/canary/environ" &&
        printf '1 1 0:1 /x~empty-dir/stressor-%s /x rw - x x rw\n' "$ca_id" >"$DIR/canary/mountinfo" &&
        printf '0::/x/stressor-%s.scope\n' "$ca_id" >"$DIR/canary/cgroup"
}
