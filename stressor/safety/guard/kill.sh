# shellcheck shell=sh
# shellcheck disable=SC2034,SC2153,SC2154 # the pieces share their variables; the whole is checked too
# The one-shot kill: [--staged] RUN|all REASON [LEFT_S [UNSEEN...]]. Used by abort over a new SSH connection, by the host
# timer, and from the console: sh /run/stressor/<run>/kill.sh

# print_kill_result -> PROOF (the last state): print the child's result as protocol lines.
print_kill_result() {
    PROOF=''
    { while IFS= read -r po_line; do
        case $po_line in
        survivor\ *) echo "! survivor 0 ${po_line#* }" ;;
        proof\ *)
            PROOF=${po_line#*state=}
            PROOF=${PROOF%% *}
            [ "$PROOF" != CLEAN ] || report_never_armed
            echo "! proof 0 ${po_line#* }"
            ;;
        esac
    done <"$ANSWER"; } 2>/dev/null
}

# has_child_finished: true if the child has written its last line.
has_child_finished() {
    { while IFS= read -r fd_line; do [ "$fd_line" = end ] && return 0; done <"$ANSWER"; } 2>/dev/null
    return 1
}

report_unverified() {
    now
    PROOF=UNVERIFIED
    echo "! proof 0 state=UNVERIFIED stopped=0 scans=0 took_ms=$(((NOW - ORDERED) * 10)) detail=$1"
}

# attempt_kill: kill and verify. Without a result file, the kill still runs but proves nothing.
attempt_kill() {
    at_out=$ANSWER at_why=answer-cut PROOF=''
    put "$ANSWER" '' || at_out=/dev/null at_why=no-folder
    supervise_job kill "$ORDERED" "$at_out" || at_why=$OVERDUE_WHY
    has_child_finished && print_kill_result
    [ -n "$PROOF" ] || report_unverified "$at_why"
}

# kill_and_report: kill and report. Without proof, keep killing and reporting for 2 s, and try again at 5 s.
# The limit of 2 s is listed twice: an attempt that starts after 1 s lasts half a second, so it takes two to get there.
kill_and_report() {
    attempt_kill
    for rp_at in 100 200 200 500; do
        case $PROOF in CLEAN | STOPPED) return 0 ;; esac
        now
        [ "$NOW" -lt $((ORDERED + rp_at)) ] || continue
        while [ "$rp_at" = 500 ] && [ "$NOW" -lt $((ORDERED + rp_at)) ]; do
            pause 0.2
            now
        done
        attempt_kill
    done
}

# claim_late UNTIL: allow one late-start loop per run. Of two simultaneous claims, the later one wins.
claim_late() {
    is_pid_file_alive "$DIR/late.pid" && [ "$HOLDER" != "$ME" ] && return 1
    put "$DIR/late.until" "$1"
    put "$DIR/late.pid" "$ME $ME_START"
    pause 0.2
    line "$DIR/late.pid" && [ "$LINE" = "$ME $ME_START" ]
}

# late_loop FOR: kill late-starting load every 5 s for FOR centiseconds, or until cleanup removes the run's directory.
# After a slow scan it waits longer, up to 20 s, to use at most a fifth of a core. It exits if it can neither sleep nor
# fork, because it would only spin.
late_loop() {
    trap '' HUP PIPE
    now
    ll_until=$((NOW + $1)) ll_wait=5 ANSWER=$DIR/late
    claim_late "$ll_until" || exit 0
    while [ "$NOW" -lt "$ll_until" ] && [ -d "$DIR" ]; do
        can_wait || exit 4
        pause "$ll_wait"
        now
        ll_from=$NOW
        set_clear KILLED
        save_killed_pids "$ANSWER.killed"
        supervise_job late "$NOW" /dev/null >/dev/null 2>&1
        set_count KILLED
        [ "$SET_SIZE" -eq 0 ] || store_proof LATE
        now
        ll_wait=$(((NOW - ll_from) * 4 / 100))
        [ "$ll_wait" -ge 5 ] || ll_wait=5
        [ "$ll_wait" -le 20 ] || ll_wait=20
    done
    exit 0
}

# compute_late_end -> UNTIL: the uptime until which late-starting load is killed: LATE_MIN from now, or the run's
# deadline if that is later. 0 if LATE_MIN is 0 or no time is known.
compute_late_end() {
    now
    UNTIL=0
    [ "$LATE_MIN" != 0 ] || return 0
    line "$DIR/deadline"
    case $LINE in '' | *[!0-9]*) LINE=0 ;; esac
    [ "$LINE" -gt $((NOW + ${LATE_MIN:-0})) ] || LINE=$((NOW + ${LATE_MIN:-0}))
    [ "$LINE" -le "$NOW" ] || UNTIL=$LINE
}

# read_guard_end -> GUARD_UNTIL: the uptime until which the run's guard kills late-starting load. False unless another
# process is that guard, and it was awake in the last 2 s.
read_guard_end() {
    is_pid_file_alive "$DIR/guard.pid" && [ "$HOLDER" != "$ME" ] && line "$DIR/pulse" || return 1
    rg_pulse=${LINE% .}
    line "$DIR/deadline"
    GUARD_UNTIL=$LINE
    case $rg_pulse,$GUARD_UNTIL in ,* | *, | *[!0-9,]*) return 1 ;; esac
    [ $((NOW - rg_pulse)) -lt 200 ] && [ "$GUARD_UNTIL" -gt "$NOW" ]
}

# ensure_late_loop -> LATE_S: the remaining seconds of a loop or guard that is confirmed running, or "none".
ensure_late_loop() {
    LATE_S=none
    compute_late_end
    if ! is_pid_file_alive "$DIR/late.pid"; then
        [ "$UNTIL" -gt 0 ] && can_fork || return 0
        le_seconds=$(((UNTIL - NOW + 99) / 100))
        if read_guard_end; then
            # The guard kills such load meanwhile. So the verdict need not wait for a systemd that is removing pods.
            start_late_loop "$le_seconds" </dev/null >/dev/null 2>&1 9>&- &
            LATE_S=$(((GUARD_UNTIL - NOW) / 100))
            return 0
        fi
        start_late_loop "$le_seconds"
        le_until=$((NOW + 100))
        until is_pid_file_alive "$DIR/late.pid"; do
            pause 0.02
            now
            [ "$NOW" -lt "$le_until" ] || return 0
        done
    fi
    line "$DIR/late.until"
    case $LINE in '' | *[!0-9]*) return 0 ;; esac
    [ "$LINE" -le "$NOW" ] || LATE_S=$(((LINE - NOW) / 100))
}

# start_late_loop SECONDS: start it in a new session with no inherited descriptors, so that ssh can return.
start_late_loop() {
    [ -n "$LIMIT" ] || detect_timeout
    # The stored script may be that of an older release. Rename, because the host timer may be reading it.
    if [ "$0" = stressor-kill ]; then
        { printf '%s\n' "$STRESSOR_TEXT" >"$DIR/kill.$ME" && chmod 700 "$DIR/kill.$ME" &&
            mv -f "$DIR/kill.$ME" "$DIR/kill.sh"; } 2>/dev/null
    fi
    # shellcheck disable=SC2086
    if command -v systemd-run >/dev/null 2>&1 && $LIMIT systemd-run --collect \
        --unit="stressor-late-$RUN" /bin/sh "$DIR/kill.sh" --late "$RUN" "$1" \
        </dev/null >/dev/null 2>&1; then
        return 0
    fi
    if command -v setsid >/dev/null 2>&1; then
        setsid /bin/sh "$DIR/kill.sh" --late "$RUN" "$1" </dev/null >/dev/null 2>&1 7>&- 8>&- 9>&- &
    else
        (trap - EXIT && identify_self && late_loop "$(($1 * 100))") </dev/null >/dev/null 2>&1 &
    fi
}

# start_late_killers: start the late-start loop if requested, and report its duration.
start_late_killers() {
    [ "$LATE_MIN" != 0 ] || return 0
    if [ "$RUN" = all ]; then ensure_late_loop_per_run; else ensure_late_loop; fi
    echo "! late left_s=$LATE_S"
}

# parse_kill_args -> LATE_MIN: the minimum time to kill late-starting load (empty: until the stored deadline). Without
# arguments, the run is the script's directory name. --killed carries the PIDs over a re-exec and suppresses a second
# hello.
parse_kill_args() {
    LATE=no AGAIN=no STAGED=no
    if [ "${1:-}" = --staged ]; then
        STAGED=yes
        shift
    fi
    if [ "${1:-}" = --killed ]; then
        AGAIN=yes
        case ${2:-} in *[!0-9\ ]*) return 1 ;; esac
        # shellcheck disable=SC2086
        record_killed ${2:-}
        shift 2
    fi
    if [ "${1:-}" = --late ]; then
        LATE=yes
        set -- "${2:-}" late "${3:-}"
    fi
    if [ "$#" -eq 0 ]; then
        kw_dir=${0%/*}
        set -- "${kw_dir##*/}"
    fi
    RUN=${1:-} LATE_MIN=''
    token "${2:-console}"
    REASON=$TOKEN
    LEFT_S=${3:--} POD_UIDS='' UNVERIFIED_FOR='' BAD_UNSEEN=no UNSEEN_ARGS='' NAMED_RUNS=''
    [ "$#" -le 3 ] || { shift 3 && UNSEEN_ARGS=$* && parse_unseen "$@"; }
    [ "$RUN" = all ] || is_run_id "$RUN" || return 1
    [ "$LEFT_S" = - ] || { parse_centiseconds "$LEFT_S" && LATE_MIN=$CENTIS; }
}

# prepare_kill_dir: set up state under /run. Without it the kill still runs, but there is no proof. If the host cannot
# fork, the files from arming are enough.
prepare_kill_dir() {
    DIR=$BASE/$RUN
    if can_fork; then { create_canary; } 2>/dev/null; else borrow_run_dir; fi
    ANSWER=$DIR/cold.$ME
    read_arming_time
    read_known_cgroups
    [ -z "$STRESSOR_TEXT" ] || [ -e "$DIR/kill.sh" ] ||
        { printf '%s\n' "$STRESSOR_TEXT" >"$DIR/kill.sh"; } 2>/dev/null
}

# prepare_waits: read the task limit, and open the FIFO on which `pause` waits. This starts three programs.
prepare_waits() {
    if can_fork; then
        [ -n "${TASKS_MAX:-}" ] || tasks_max
        { [ -e "$DIR/cold" ] || mkfifo "$DIR/cold"; } 2>/dev/null
    fi
    if [ -p "$DIR/cold" ]; then exec 9<>"$DIR/cold"; else READ_T=no; fi
}

# kill_before_proof: kill what a scan finds, and again every 5 s until the client asks for the proof. Any line, the end
# of input or 20 s end the wait. The scan runs in a child, because it may hang. A shell that cannot fork or limit the
# wait goes straight on to the full kill.
kill_before_proof() {
    for kp_round in 1 2 3 4; do
        now
        if [ "$READ_T" = no ] || [ $((NOW - ORDERED)) -ge 2000 ] || ! can_fork; then break; fi
        (
            trap unfreeze EXIT
            identify_self
            TALLY=$ANSWER.killed FROZEN_FILE=$ANSWER.frozen READ_T=no
            job late "$ORDERED" >/dev/null
            [ "$kp_round" != 1 ] || echo '! kill-sent'
        ) </dev/null 2>/dev/null &
        kp_child=$!
        # shellcheck disable=SC3045
        read -r -t 5 lib_x
        kp_status=$?
        is_child_alive "$kp_child" && prepare_waits
        finish_child_job "$kp_child"
        # Only bash reports a timeout. Other shells wait once.
        [ "$kp_status" -gt 128 ] || break
    done
    now
    ORDERED=$NOW
}

# was_killed_before: true if an earlier kill found load here, even if its caller timed out.
was_killed_before() {
    kb_found=no
    set +f
    for kb_file in "$DIR"/cold.*.killed; do
        line "$kb_file" && [ -n "$LINE" ] && kb_found=yes
    done
    set -f
    [ $kb_found = yes ]
}

# report_never_armed: if the run never had a guard or load here, its name may be wrong. List the runs that have a guard.
report_never_armed() {
    if [ "$RUN" = all ] || [ "$ARMED" != 0 ] || [ ! -d "$DIR" ] || was_killed_before; then return 0; fi
    na_guards=''
    set +f
    for na_file in "$BASE"/*/guard.pid; do
        na_run=${na_file%/*}
        na_run=${na_run##*/}
        if is_run_id "$na_run" && is_pid_file_alive "$na_file" && [ "${#na_guards}" -lt 200 ]; then
            na_guards=${na_guards:+$na_guards,}$na_run
        fi
    done
    set -f
    echo "! never-armed guards=${na_guards:--}"
}

on_kill_exit() {
    unfreeze
    end_scan "$WAKER"
    unboost_cpu
    [ -n "$PROOF" ] || report_unverified kill-exit
    exit 4
}

kill_main() {
    trap '' HUP PIPE
    TALLY='' REPS='' FROZEN='' FROZEN_V2='' PROOF='' LIMIT='' DIR='' WAKER=0
    parse_kill_args "$@" || {
        echo "usage: kill.sh RUN|all [REASON [LEFT_S]]" >&2
        exit 2
    }
    [ "$LATE" = no ] || exec_shell_with_timeout "$0" "$@"
    identify_self
    find_cgroup_mounts
    find_host_ns || :
    now
    ORDERED=$NOW
    [ $LATE$AGAIN != nono ] || echo "! hello kill $RUN boot=${now_u%% *}"
    trap on_kill_exit EXIT
    # Kill known cgroups before anything forks or touches a disk.
    DIR=$BASE/$RUN
    read_known_cgroups
    [ $LATE = yes ] || boost_cpu no
    [ $LATE = yes ] || kill_known
    # Run from a file (host timer, console), the shell may be dash. Switch only now, because that reads the disk. One
    # argument holds at most 128 KiB.
    set_list KILLED
    # shellcheck disable=SC2086
    [ -n "$STRESSOR_TEXT" ] || [ $LATE = yes ] || [ "${#WORDS}" -gt 100000 ] ||
        exec_shell_with_timeout "$0" --killed "$WORDS" "$RUN" "$REASON" "$LEFT_S" $UNSEEN_ARGS
    [ $LATE = yes ] || ! can_fork || boost_cpu yes
    [ $LATE = no ] || [ -d "$DIR" ] || exit 0
    prepare_kill_dir
    if [ $LATE = yes ]; then
        prepare_waits
        trap unfreeze EXIT
        late_loop "${LATE_MIN:-0}"
    fi
    put "$DIR/proof" ''
    save_killed_pids "$ANSWER.killed"
    store_unseen
    if [ "$RUN" = all ]; then mark_all_killed; else mark_killed; fi
    # The guard may then kill first, which only the client of a staged kill reports as its own.
    [ $STAGED = no ] || wake_guard
    cancel_follow_ups
    store_proof ''
    [ $STAGED = no ] || report_stopped_runs "$RUN" no
    [ $STAGED = no ] || kill_before_proof
    prepare_waits
    kill_and_report
    end_scan "$WAKER"
    store_proof "$PROOF"
    # On a busy host, what follows the end of the boost may not reach the client in time.
    report_stopped_runs "$RUN" yes
    unboost_cpu
    start_late_killers
    trap - EXIT
    if can_fork; then
        { rm -f -- "$ANSWER" "$ANSWER.frozen"; } 2>/dev/null
        [ -s "$ANSWER.killed" ] || { rm -f -- "$ANSWER.killed"; } 2>/dev/null
    fi
    case $PROOF in CLEAN | STOPPED) exit 0 ;; esac
    exit 4
}

# store_proof STATE: store the result for every targeted run. A tombstone is written before the kill and proves nothing.
store_proof() {
    put "$DIR/proof" "$1"
    [ "$RUN" = all ] || return 0
    set +f
    for rc_file in "$BASE"/*/tombstone; do
        [ -e "$rc_file" ] && put "${rc_file%/*}/proof" "$1"
    done
    set -f
}

# mark_killed: write the tombstone, and report the reason of any earlier kill.
mark_killed() {
    tombstone "$REASON"
    line "$DIR/tombstone" || return 0
    token "$LINE"
    [ "$TOKEN" = "$REASON" ] || echo "! before $TOKEN"
}

# cancel_follow_ups: write a tombstone for every reserved run that has not armed yet, and for the one that follows RUN.
# The kill with which `cleanup` ends every run cancels nothing.
cancel_follow_ups() {
    [ "$REASON $LATE_MIN" != 'cleanup 0' ] || return 0
    cf_dir=$DIR
    set +f
    for cf_file in "$BASE"/*/follows; do
        DIR=${cf_file%/*}
        [ -e "$cf_file" ] || continue
        if [ ! -e "$DIR/armed" ] || ! line "$cf_file" || [ "$LINE" = "$RUN" ]; then tombstone "$REASON"; fi
    done
    set -f
    DIR=$cf_dir
}
