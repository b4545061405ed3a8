# shellcheck shell=sh
# shellcheck disable=SC2034,SC2153,SC2154 # the pieces share their variables; the whole is checked too
# shellcheck disable=SC2015,SC2094 # "A and B, else C" is meant; the files are the kernel's
# Actions based on a scan: kill, watch report and proof. They run in a child, because a scan can block forever.

# read_known_cgroups -> KNOWN ("KIND:DIR:BASE:START" each): the load-only cgroups that earlier scans recorded, each with
# one marked process.
read_known_cgroups() {
    KNOWN=''
    list_run_files known
    for kr_file in $RUN_FILES; do
        { while read -r kr_entry; do
            case $kr_entry in v[12]:/*:/proc/*:*[0-9]) KNOWN="$KNOWN $kr_entry" ;; esac
        done <"$kr_file"; } 2>/dev/null
    done
    return 0
}

# record_cgroup ENTRY: write it at once, because a scan of hundreds of pods may be killed before it finishes.
record_cgroup() {
    KNOWN="$KNOWN $1"
    { printf '%s\n' "$1" >>"$DIR/known"; } 2>/dev/null
}

# prefer_rep BASE -> NEAR: compare namespaces with BASE first, if it is a known marked process.
prefer_rep() {
    case " $REPS " in *" $1 "*) NEAR=$1 ;; *) NEAR='' ;; esac
}

# record_load_cgroups -> CGROUPS (how many contain load): record the cgroups of MARKED.
record_load_cgroups() {
    CGROUPS=0 CONFIRMED_CGROUPS='' le_seen=' '
    for le_entry in $MARKED; do
        cgroup_of "${le_entry%:*}" || continue
        case $le_seen in *" $CG "*) continue ;; esac
        le_seen="$le_seen$CG " CGROUPS=$((CGROUPS + 1))
        case "$KNOWN " in *":$CG:"*) continue ;; esac
        prefer_rep "${le_entry%:*}"
        is_load_only "$CG" && record_cgroup "$KIND:$CG:$le_entry"
    done
}

# parse_known_entry ENTRY -> KIND CG REP REP_START
parse_known_entry() {
    KIND=${1%%:*} REP_START=${1##*:}
    sp_rest=${1#*:}
    sp_rest=${sp_rest%:*}
    REP=/proc/${sp_rest##*:/proc/} CG=${sp_rest%:/proc/*}
}

# save_killed_pids: save KILLED, so that the count survives if a hung scan is killed.
save_killed_pids() {
    [ -z "$TALLY" ] || put "$TALLY" "$KILLED"
}

# kill_known: kill the recorded cgroups, without a scan or a fork.
kill_known() {
    REPS=''
    for kk_entry in $KNOWN; do
        parse_known_entry "$kk_entry"
        is_same_process "$REP" "$REP_START" && has_own_ns "$REP" && REPS="$REPS $REP"
    done
    for kk_entry in $KNOWN; do
        parse_known_entry "$kk_entry"
        prefer_rep "$REP"
        [ -d "$CG" ] && kill_cgroup "$KIND" "$CG"
    done
    save_killed_pids
    return 0
}

# kill_marked: kill everything that the scan found.
kill_marked() {
    CONFIRMED_CGROUPS='' KILLED_CGROUPS=' '
    for st_entry in $MARKED; do kill_entry "$st_entry"; done
    save_killed_pids
}

# kill_entry ENTRY: kill a marked process and its cgroup. KILLED_CGROUPS ensures that each cgroup is killed once.
kill_entry() {
    is_same_process "${1%:*}" "${1##*:}" || return 0
    if cgroup_of "${1%:*}"; then
        case $KILLED_CGROUPS in *" $CG "*) ;; *)
            KILLED_CGROUPS="$KILLED_CGROUPS$CG "
            prefer_rep "${1%:*}"
            if is_load_only "$CG"; then
                case "$KNOWN " in *":$CG:"*) ;; *) record_cgroup "$KIND:$CG:$1" ;; esac
            fi
            kill_cgroup "$KIND" "$CG" looked
            ;;
        esac
    fi
    kill_if_same "${1%:*}" "${1##*:}"
}

# list_remaining_pids -> LEFT: the processes still in a recorded cgroup. BLIND=yes if a hierarchy is gone.
list_remaining_pids() {
    LEFT='' BLIND=no
    for kl_entry in $KNOWN; do
        parse_known_entry "$kl_entry"
        case $KIND in v1) kl_mnt=$FREEZER_MNT ;; *) kl_mnt=$V2_MNT ;; esac
        [ -e "$kl_mnt/cgroup.procs" ] || BLIND=yes
        [ -d "$CG" ] || continue
        list_cgroup_tree "$CG"
        for kl_pid in $PIDS; do
            # A host process that moved in later is not load. One without a namespace is still exiting.
            [ -e "/proc/$kl_pid/ns/mnt" ] && ! is_run_scope "$CG" && ! has_own_ns "/proc/$kl_pid" && continue
            LEFT="$LEFT $kl_pid"
        done
    done
}

# print_survivor BASE: print a survivor line, unless the process is gone.
print_survivor() {
    pstat "$1" || return 0
    case $P_STATE in Z | X | x) return 0 ;; esac
    pid_of "$1"
    case $DESCRIBED in *" $PID "*) return 0 ;; esac
    DESCRIBED="$DESCRIBED$PID " COUNT=$((COUNT + 1))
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
        case $DESCRIBED in *" $1 "*) break ;; esac
        print_survivor "$dl_task"
    done
    set -f
}

# prove KILL UNTIL -> QUIET (yes|no), SCANNED (start of the last scan): scan until two full scans at least 250 ms apart
# find nothing, or until uptime UNTIL (centiseconds). With KILL=yes, kill what each scan finds. The first load found
# is killed and checked again even after UNTIL.
prove() {
    pr_quiet='' QUIET=no pr_must_kill=$1
    while :; do
        now
        SCANNED=$NOW
        scan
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
        [ "$1" = yes ] && { kill_known && kill_marked; }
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
    DESCRIBED=' ' COUNT=0
    for re_entry in $MARKED; do
        is_same_process "${re_entry%:*}" "${re_entry##*:}" && print_survivor "${re_entry%:*}"
    done
    for re_pid in $LEFT; do print_remaining_pid "$re_pid"; done
    re_killed=0
    for re_pid in $KILLED; do
        case $DESCRIBED in *" $re_pid "*) ;; *) re_killed=$((re_killed + 1)) ;; esac
    done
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

# watch_report: report the running load and record its cgroups.
watch_report() {
    scan
    record_load_cgroups
    wa_pids=' ' wa_comms='' wa_n=0
    for wa_entry in $MARKED; do
        pid_of "${wa_entry%:*}"
        case $wa_pids in *" $PID "*) continue ;; esac
        wa_pids="$wa_pids$PID " wa_n=$((wa_n + 1))
        pstat "${wa_entry%:*}" && token "$P_COMM" || continue
        case ,$wa_comms, in *,"$TOKEN",*) ;; *)
            [ "${#wa_comms}" -gt 200 ] || wa_comms=${wa_comms:+$wa_comms,}$TOKEN
            ;;
        esac
    done
    printf 'watch processes=%s cgroups=%s comms=%s\n' "$wa_n" "$CGROUPS" "${wa_comms:--}"
}

# compute_report_due ORDERED -> DUE: when to stop killing and report survivors: 250 ms after the command, then 1 s after
# it, and later 0.5 s from now.
compute_report_due() {
    now
    DUE=$((NOW + 50))
    [ "$NOW" -ge $(($1 + 95)) ] || DUE=$(($1 + 100))
    [ "$NOW" -ge $(($1 + 20)) ] || DUE=$(($1 + 25))
}

# job WHAT ORDERED [ID]: print the result, ending with the line "end" or "end ID".
job() {
    jo_end="end${3:+ $3}"
    case $1 in
    watch) watch_report ;;
    prove)
        now
        prove no $((NOW + 30)) && report "$2"
        ;;
    kill)
        compute_report_due "$2"
        KILL_EARLY=yes
        kill_known
        prove yes "$DUE" && report "$2"
        ;;
    late)
        KILL_EARLY=yes
        scan
        kill_marked
        # shellcheck disable=SC2086
        set -- $KILLED
        printf 'late n=%s\n' "$#"
        ;;
    esac
    KILL_EARLY=no
    printf '%s\n' "$jo_end"
}
