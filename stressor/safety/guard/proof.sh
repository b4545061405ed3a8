# shellcheck shell=sh
# shellcheck disable=SC2034,SC2153,SC2154 # the pieces share their variables; the whole is checked too
# shellcheck disable=SC2015,SC2094 # "A and B, else C" is meant; the files are the kernel's
# Actions based on a scan: kill and proof. They run in a child, because a scan can block forever.

# read_known_cgroups -> the sets KNOWN ("KIND:DIR:BASE:START" each) and KNOWN_DIRS: the load-only cgroups that earlier
# scans recorded, each with one marked process.
read_known_cgroups() {
    set_clear KNOWN KNOWN_DIRS
    list_run_files known
    for kr_file in $RUN_FILES; do
        { while read -r kr_entry; do
            case $kr_entry in v[12]:/*:/proc/*:*[0-9]) remember_cgroup "$kr_entry" ;; esac
        done <"$kr_file"; } 2>/dev/null
    done
    return 0
}

# remember_cgroup ENTRY: false if its cgroup is already known.
remember_cgroup() {
    rc_dir=${1%:/proc/*}
    set_add KNOWN_DIRS "${rc_dir#*:}" && set_add KNOWN "$1"
}

# record_cgroup ENTRY: write it at once, because a scan of hundreds of pods may be killed before it finishes.
record_cgroup() {
    remember_cgroup "$1" || return 0
    { printf '%s\n' "$1" >>"$DIR/known"; } 2>/dev/null
}

# forget_removed_cgroups: main reads every record after every job, and a search of pod starts adds thousands.
# Call this only after a clean proof, because a kill that reads the file meanwhile misses records.
forget_removed_cgroups() {
    # After a kill, other shells record cgroups too.
    [ ! -e "$DIR/tombstone" ] && put "$DIR/known" '' || return 0
    set_list KNOWN
    set_clear KNOWN KNOWN_DIRS
    for fr_entry in $WORDS; do
        parse_known_entry "$fr_entry"
        [ ! -d "$CG" ] || record_cgroup "$fr_entry"
    done
}

# prefer_rep BASE -> NEAR: compare namespaces with this marked process first.
prefer_rep() {
    NEAR=''
    if has_own_ns "$1"; then NEAR=$1; fi
}

# parse_known_entry ENTRY -> KIND CG REP REP_START
parse_known_entry() {
    KIND=${1%%:*} REP_START=${1##*:}
    sp_rest=${1#*:}
    sp_rest=${sp_rest%:*}
    REP=/proc/${sp_rest##*:/proc/} CG=${sp_rest%:/proc/*}
}

# save_killed_pids FILE: write the set KILLED.
save_killed_pids() {
    set_list KILLED
    # shellcheck disable=SC2086
    { if [ -n "$WORDS" ]; then printf '%s\n' $WORDS; fi >"$1"; } 2>/dev/null
}

# read_killed_pids FILE: add what another shell has killed to the set KILLED.
read_killed_pids() {
    { while read -r rd_pid; do set_add KILLED "$rd_pid"; done <"$1"; } 2>/dev/null
    return 0
}

# kill_known [UNTIL]: kill the recorded cgroups, without a scan or a fork. Leave the rest once the uptime is UNTIL.
# shellcheck disable=SC2120 # UNTIL is passed in guard.sh
kill_known() {
    forget_namespaces
    set_list KNOWN
    for kk_entry in $WORDS; do
        parse_known_entry "$kk_entry"
        [ -d "$CG" ] || continue
        NEAR=''
        is_same_process "$REP" "$REP_START" && prefer_rep "$REP"
        kill_cgroup "$KIND" "$CG"
        [ -n "${1:-}" ] || continue
        now
        [ "$NOW" -lt "$1" ] || break
    done
    return 0
}

# kill_marked: kill everything that the scan found.
kill_marked() {
    set_clear CONFIRMED_CGROUPS KILLED_CGROUPS
    for st_entry in $MARKED; do kill_entry "$st_entry"; done
}

# kill_entry ENTRY: kill a marked process and its cgroup. KILLED_CGROUPS ensures that each cgroup is killed once. A scan
# calls it for each process that it finds, because the rest of the scan may take seconds or hang.
kill_entry() {
    is_same_process "${1%:*}" "${1##*:}" || return 0
    if cgroup_of "${1%:*}" && set_add KILLED_CGROUPS "$CG"; then
        prefer_rep "${1%:*}"
        is_load_only "$CG" && record_cgroup "$KIND:$CG:$1"
        kill_cgroup "$KIND" "$CG" looked
    fi
    kill_if_same "${1%:*}" "${1##*:}"
}

# list_remaining_pids -> LEFT: the processes still in a recorded cgroup. BLIND=yes if a hierarchy is gone.
list_remaining_pids() {
    BLIND=no
    set_clear LEFT
    set_list KNOWN
    for kl_entry in $WORDS; do
        parse_known_entry "$kl_entry"
        case $KIND in v1) kl_mnt=$FREEZER_MNT ;; *) kl_mnt=$V2_MNT ;; esac
        [ -e "$kl_mnt/cgroup.procs" ] || BLIND=yes
        [ -d "$CG" ] || continue
        list_cgroup_tree "$CG"
        for kl_pid in $PIDS; do
            # A host process that moved in later is not load. One without a namespace is still exiting.
            [ -e "/proc/$kl_pid/ns/mnt" ] && ! is_run_scope "$CG" && ! has_own_ns "/proc/$kl_pid" && continue
            set_add LEFT "$kl_pid"
        done
    done
    set_list LEFT
    LEFT=$WORDS
}

# find_exiting_pid DIR -> EXITING_PID: a killed process in it that runs, or waits for a CPU. False if there is none.
find_exiting_pid() {
    list_cgroup_pids "$1"
    for EXITING_PID in $LISTED; do
        set_has KILLED "$EXITING_PID" && read_parent "$EXITING_PID" && [ "$P_STATE" = R ] && return 0
    done
    return 1
}

# wait_for_exits UNTIL: leave the CPU to the killed processes in the recorded cgroups that need it, until the uptime is
# UNTIL. A process needs CPU time to free its memory, and a scan at the top weight would starve it. False if one still
# needs it then.
wait_for_exits() {
    wf_dirs=''
    set_list KNOWN_DIRS
    for wf_dir in $WORDS; do
        find_exiting_pid "$wf_dir" || continue
        wf_dirs="$wf_dirs $wf_dir"
        raise_exit_weight "$wf_dir" "$EXITING_PID"
    done
    for wf_dir in $wf_dirs; do
        while find_exiting_pid "$wf_dir"; do
            now
            can_wait || return 0
            [ "$NOW" -lt "$1" ] || return 1
            pause 0.02
        done
    done
    return 0
}

# print_survivor BASE: print a survivor line, unless the process is gone.
print_survivor() {
    pid_of "$1"
    is_alive "$1" && set_add DESCRIBED "$PID" || return 0
    COUNT=$((COUNT + 1))
    [ "$COUNT" -le 32 ] || return 0
    token "$P_COMM"
    de_comm=$TOKEN de_state=$P_STATE de_age=$((NOW - P_START))
    line "$1/wchan"
    token "$LINE"
    printf 'survivor pid=%s comm=%s state=%s wchan=%s age_s=%s\n' "$PID" "$de_comm" "$de_state" \
        "$TOKEN" "$((de_age / 100))"
}

# print_remaining_pid PID: describe a process in a load cgroup, or its threads if the main thread has exited.
print_remaining_pid() {
    print_survivor "/proc/$1"
    set +f
    for dl_task in "/proc/$1"/task/[0-9]*; do
        set -f
        set_has DESCRIBED "$1" && break
        print_survivor "$dl_task"
    done
}

# prove KILL UNTIL -> QUIET (yes|no), SCANNED (start of the last scan): scan until two full scans at least 250 ms apart
# find nothing, or until uptime UNTIL (centiseconds). With KILL=yes, kill what each scan finds. The first load found
# is killed and checked again even after UNTIL. False if a scan was ended early.
prove() {
    pr_quiet='' QUIET=no pr_must_kill=$1
    while :; do
        now
        SCANNED=$NOW
        scan || return 1
        list_remaining_pids
        now
        if [ -z "$MARKED$UNCLEAR$LEFT" ] && [ "$BLIND" = no ]; then
            [ -n "$pr_quiet" ] && { QUIET=yes && return 0; }
            pr_quiet=$NOW
            # 26, not 25, because the clock has centisecond resolution.
            while [ "$NOW" -lt $((pr_quiet + 26)) ]; do
                pause 0.26
                now
            done
            continue
        fi
        pr_quiet=''
        [ "$pr_must_kill" = no ] && [ "$NOW" -ge "$2" ] && return 0
        pr_must_kill=no
        if [ "$1" = yes ]; then
            kill_known
            kill_marked
            # Another scan would only find the process that is still exiting, and take its CPU.
            wait_for_exits "$2" || return 0
        fi
        pause 0.05
    done
}

# is_root: other users cannot inspect all processes, so their empty scan is not proof.
is_root() {
    while read -r ir_key lib_x ir_uid lib_x; do
        [ "$ir_key" != Uid: ] || break
    done </proc/self/status
    [ "$ir_uid" = 0 ]
}

# report ORDERED: survivor lines and the proof line, on stdout.
report() {
    now
    COUNT=0
    set_clear DESCRIBED
    for re_entry in $MARKED; do
        is_same_process "${re_entry%:*}" "${re_entry##*:}" && print_survivor "${re_entry%:*}"
    done
    for re_pid in $LEFT; do print_remaining_pid "$re_pid"; done
    re_killed=0
    set_list KILLED
    for re_pid in $WORDS; do set_has DESCRIBED "$re_pid" || re_killed=$((re_killed + 1)); done
    re_detail=$HOW
    if [ "$QUIET" = yes ] && ! is_root; then
        re_state=UNVERIFIED re_detail=$HOW,not-root
    elif [ "$QUIET" = yes ] && has_unseen_load; then
        re_state=UNVERIFIED re_detail=$HOW,unseen-load
    elif [ "$QUIET" = yes ]; then
        re_state=CLEAN
        [ $re_killed -eq 0 ] || re_state=STOPPED
    elif [ "$COUNT" -gt 0 ]; then
        re_state=SURVIVORS re_detail=$HOW,left:$COUNT
    else
        re_state=UNVERIFIED re_detail=$HOW,unsettled
        for re_entry in $UNCLEAR; do
            pid_of "$re_entry"
            re_detail=$re_detail,unclear:${PID%%:*}
            [ "${#re_detail}" -lt 60 ] || break
        done
        [ "$BLIND" = no ] || re_detail=$HOW,cgroups-gone
    fi
    # A clean scan covers what existed when it began; survivors were alive until now.
    re_at=$NOW
    [ "$QUIET" = no ] || re_at=$SCANNED
    printf 'proof state=%s stopped=%s scans=2 took_ms=%s uptime_s=%s.%s%s detail=%s\n' "$re_state" \
        "$re_killed" "$(((NOW - $1) * 10))" "$((re_at / 100))" "$((re_at / 10 % 10))" "$((re_at % 10))" \
        "$re_detail"
}

# compute_report_due ORDERED -> DUE: when to stop killing and report survivors: 250 ms after the command, then 1 s after
# it, and later 0.5 s from now.
compute_report_due() {
    now
    DUE=$((NOW + 50))
    [ "$NOW" -ge $(($1 + 95)) ] || DUE=$(($1 + 100))
    [ "$NOW" -ge $(($1 + 20)) ] || DUE=$(($1 + 25))
}

# job WHAT ORDERED [ID]: print the result, ending with the line "end" or "end ID". A job that was ended early has none.
job() {
    jo_end="end${3:+ $3}" ON_MARKED='' ONLY_BASES=''
    case $1 in
    watch) watch_report || return 0 ;;
    prove)
        now
        prove no $((NOW + 30)) || return 0
        report "$2"
        [ "$QUIET" = no ] || forget_removed_cgroups
        ;;
    kill | end)
        compute_report_due "$2"
        ON_MARKED=kill_entry
        kill_known
        # Not for long, because only the scan finds load that is not recorded yet.
        now
        wait_for_exits $((NOW + 25))
        prove yes "$DUE" || return 0
        report "$2"
        ;;
    late)
        ON_MARKED=kill_entry
        scan || return 0
        kill_marked
        set_count KILLED
        printf 'late n=%s\n' "$SET_SIZE"
        ;;
    esac
    printf '%s\n' "$jo_end"
}
