# shellcheck shell=sh
# shellcheck disable=SC2034,SC2153,SC2154 # the pieces share their variables; the whole is checked too
# shellcheck disable=SC2015,SC2094 # "A and B, else C" is meant; the files are the kernel's
# Arming. Afterwards, everything that the kill needs is in memory or under /run.
# This is the only stage that may fork and use the disk freely.

# clean_up_run: stop the host timer and remove the run's state, unless it has a tombstone. If no late-start loop could
# be started after a kill, keep the timer as the only remaining backstop.
clean_up_run() {
    if [ "$TIMER" = ok ] && [ "$LATE_S" != none ] && can_fork; then
        # shellcheck disable=SC2086
        $LIMIT systemctl stop "stressor-$RUN.timer" >/dev/null 2>&1
    fi
    restore_priority
    if [ -e "$DIR/tombstone" ] || ! can_fork; then
        put "$DIR/guard.pid" ''
    else
        rm -rf -- "$DIR"
    fi
}

# is_host_held -> OTHER (run and user): true if another running guard owns the host. Each guard writes its claim before
# it checks, so two simultaneous guards both refuse.
is_host_held() {
    OTHER=''
    set +f
    for he_file in "$BASE"/*/guard.pid "$BASE"/*/claim.*; do
        [ "$he_file" != "$DIR/claim.$ME" ] && is_pid_file_alive "$he_file" || continue
        OTHER=${he_file%/*}
        line "$OTHER/holder" || LINE=-
        token "$LINE"
        OTHER="${OTHER##*/} $TOKEN"
        set -f
        return 0
    done
    set -f
    return 1
}

# start_host_timer: make systemd run the kill at the deadline, even if the guard dies. Uses sh because /run is often
# mounted noexec.
start_host_timer() {
    TIMER=missing LATE_S=''
    command -v systemd-run >/dev/null 2>&1 || return 0
    # shellcheck disable=SC2086
    $LIMIT systemctl stop "stressor-$RUN.timer" "stressor-$RUN.service" >/dev/null 2>&1
    # shellcheck disable=SC2086
    $LIMIT systemctl reset-failed "stressor-$RUN.timer" "stressor-$RUN.service" >/dev/null 2>&1
    # shellcheck disable=SC2086
    $LIMIT systemd-run --collect --unit="stressor-$RUN" --on-active="$(((LEFT + 99) / 100))s" \
        --timer-property=AccuracySec=100ms /bin/sh "$DIR/kill.sh" "$RUN" deadline 0 \
        >/dev/null 2>&1 </dev/null && TIMER=ok
    return 0
}

collect_facts() {
    FACTS=cgroup=v1 KILL_BY=freezer
    [ -n "$FREEZER_MNT" ] || FACTS=cgroup=v2
    if [ -n "$FREEZER_MNT" ]; then
        FACTS="$FACTS kill=freezer"
    elif [ -n "$V2_MNT" ]; then
        fa_kill=freezer
        set +f
        for fa_file in "$V2_MNT"/*/cgroup.kill; do [ -e "$fa_file" ] && fa_kill=cgroup.kill; done
        set -f
        KILL_BY=$fa_kill FACTS="$FACTS kill=$fa_kill"
    else
        KILL_BY=process FACTS="$FACTS kill=process"
    fi
    fa_dead=read-t
    [ "$READ_T" = yes ] || fa_dead=watcher
    # A sysctl file gives a byte-wise shell only its first character.
    token "$(cat /proc/sys/kernel/random/boot_id 2>/dev/null)"
    line /proc/uptime
    FACTS="$FACTS shell=$STRESSOR_SHELL deadman=$fa_dead timer=$TIMER oom=$OOM boot=${LINE%% *} boot_id=$TOKEN"
}

refuse_arming() {
    say "$1 err arm $2"
    { rm -f -- "$DIR/claim.$ME" && rmdir -- "$DIR"; } 2>/dev/null
    return 1
}

# prepare_run_dir: create the files that the kill needs in the run's directory.
prepare_run_dir() {
    printf '%s\n' "$STRESSOR_TEXT" >"$DIR/kill.sh" && chmod 700 "$DIR/kill.sh" || return 1
    [ -e "$DIR/armed" ] || put "$DIR/armed" "$NOW" || return 1
    line "$DIR/armed"
    case $LINE in '' | *[!0-9]*) LINE=0 ;; esac
    ARMED=$LINE
    create_canary || return 1
    rm -f -- "$DIR/events" "$DIR/jobs" "$DIR/idle" "$DIR/killed" "$DIR/proof" "$DIR/frozen" "$DIR/overdue"
    set +f
    rm -f -- "$DIR"/answer.[0-7] "$DIR/kill.job"
    set -f
    mkfifo "$DIR/events" "$DIR/jobs" "$DIR/idle" || return 1
    # For a one-shot kill that cannot fork.
    [ -p "$DIR/cold" ] || mkfifo "$DIR/cold" || return 1
    # A non-numeric pulse counts as current. On a slow host, arming may take longer than the main process may be silent.
    put "$DIR/pulse" arming && put "$DIR/deadline" "$DEADLINE" && put "$DIR/holder" "$WHO" &&
        put "$DIR/guard.pid" "$ME $ME_START"
}

# arm SEQ RUN LEFT_S BEAT_S [WHO [LIMIT...]] -> ARM_SEQ FACTS, for the reply that is sent once all processes run. On
# failure, sends the reason and returns false.
arm() {
    token "${5:-}"
    WHO=$TOKEN
    [ "$#" -ge 4 ] && is_run_id "$2" && parse_centiseconds "$3" && LEFT=$CENTIS &&
        parse_centiseconds "$4" && BEAT=$CENTIS &&
        [ "$LEFT" -gt 0 ] && [ "$BEAT" -gt 0 ] || { say "$1 err arm usage"; return 1; }
    ar_seq=$1 RUN=$2
    shift 4
    [ "$#" -eq 0 ] || shift
    validate_limits "$@" || { say "$ar_seq err arm usage"; return 1; }
    set -- "$ar_seq" "$@"
    [ -r /proc/1/environ ] && find_host_ns || { say "$1 err arm not-root"; return 1; }
    DIR=$BASE/$RUN
    now
    DEADLINE=$((NOW + LEFT)) BEAT_AT=$NOW
    [ ! -e "$DIR/tombstone" ] || { say "$1 err arm tombstone"; return 1; }
    # shellcheck disable=SC3067
    { mkdir -p "$DIR" && [ ! -L "$BASE" ] && [ ! -L "$DIR" ] && [ -O "$BASE" ]; } 2>/dev/null ||
        { say "$1 err arm no-folder"; return 1; }
    put "$DIR/claim.$ME" "$ME $ME_START" || { refuse_arming "$1" no-folder || return 1; }
    if is_host_held; then refuse_arming "$1" "held $OTHER" || return 1; fi
    prepare_run_dir || { refuse_arming "$1" no-folder || return 1; }
    rm -f -- "$DIR/claim.$ME"
    [ ! -e "$DIR/tombstone" ] || { put "$DIR/guard.pid" '' && refuse_arming "$1" tombstone || return 1; }
    protect_from_oom
    start_host_timer
    exec 7<>"$DIR/jobs" 8<>"$DIR/events" 9<>"$DIR/idle"
    read_known_cgroups
    begin_pid_window
    ARM_SEQ=$1
    shift
    enable_limits "$@"
    now
    BEAT_AT=$NOW ETCD_AT=$NOW
    collect_facts
}

# await_arm: read commands until armed. End of input exits, because there is nothing to guard yet.
await_arm() {
    identify_self
    find_cgroup_mounts
    tasks_max
    detect_timeout
    now
    TALLY='' REPS='' TRIPPED='' QUEUE='' JOBS=0 WORKER_FLOOR=0 OVERDUE_JOB=0 REPORT_AT=''
    NEXT_LATE=0 NEXT_CHECK=0 OBSERVED_JOB='' IS_SCAN_HELD=no ENDED_STEP=''
    FROZEN='' FROZEN_V2='' GONE=no READER_GONE=0 TIMER=missing EVENT='' ARMED=0 KILLED_AT=0
    while IFS= read -r aw_line <&3; do
        # shellcheck disable=SC2086
        set -- $aw_line
        case ${1:-x} in *[!0-9]*) continue ;; esac
        case ${2:-} in
        arm)
            aw_seq=$1
            shift 2
            arm "$aw_seq" "$@" && return 0
            ;;
        limits)
            aw_seq=$1
            shift 2
            now
            if validate_limits "$@"; then
                enable_limits "$@"
                say "$aw_seq ok limits$LIMIT_FACTS"
            else
                say "$aw_seq err limits usage"
            fi
            ;;
        quit)
            say "$1 ok quit"
            exit 0
            ;;
        *)
            token "${2:-}"
            say "$1 err $TOKEN not-armed"
            ;;
        esac
    done
    exit 0
}
