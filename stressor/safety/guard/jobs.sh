# shellcheck shell=sh
# shellcheck disable=SC2034,SC2153,SC2154 # the pieces share their variables; the whole is checked too
# Main's side of the worker: queues jobs, forwards their results, and replaces a worker that hangs.

start_worker() {
    worker &
    WORKER=$!
}

# queue_job WHAT SEQ [ORDERED [ASKED]]: queue a job for the worker. QUEUE holds "ID:WHAT:SEQ:ORDERED:ASKED" entries.
queue_job() {
    JOBS=$((JOBS + 1))
    QUEUE="$QUEUE $JOBS:$1:$2:${3:-$NOW}:${4:-$NOW}"
    case $1 in kill | end) put "$DIR/kill.job" "$JOBS" ;; esac
    echo "job $JOBS $1 ${3:-$NOW}" >&7
}

# request_scan WHAT SEQ [ORDERED]: queue a watch, a proof or a step's end. Clients repeat these every second, so on a
# host where they take longer, the queue would grow without end. There, a repeated request is answered as unknown.
request_scan() {
    rq_ordered=${3:-$NOW}
    # shellcheck disable=SC2086
    set -- "$1" "$2" $QUEUE
    if [ "${3:-none}" = "$OBSERVED_JOB" ] && [ $((ADVANCED_AT - SCAN_STARTED)) -ge 50 ]; then
        case $QUEUE in *":$1:"*)
            Q_WHAT=$1 Q_SEQ=$2 Q_ORDERED=$NOW
            report_unknown still-scanning
            return 0
            ;;
        esac
    fi
    queue_job "$1" "$2" "$rq_ordered"
}

parse_queue_entry() {
    Q_ID=${1%%:*} fi_rest=${1#*:}
    Q_WHAT=${fi_rest%%:*} fi_rest=${fi_rest#*:}
    Q_SEQ=${fi_rest%%:*} fi_rest=${fi_rest#*:}
    Q_ORDERED=${fi_rest%%:*} Q_ASKED=${fi_rest#*:}
}

# forward_job_result ID: forward the worker's result. The worker may be several jobs ahead, so results rotate through
# eight files. A file counts only if it ends with its job ID.
forward_job_result() {
    # shellcheck disable=SC2086
    set -- "$1" $QUEUE
    [ "$#" -ge 2 ] || return 0
    parse_queue_entry "$2"
    [ "$Q_ID" = "$1" ] || return 0
    shift 2
    QUEUE=$*
    case $Q_WHAT in watch | prove) [ "$Q_ID" -gt "$OVERDUE_JOB" ] || { restart_next_timeout && return 0; } ;; esac
    an_state=UNVERIFIED an_text='' an_line=''
    { while IFS= read -r an_line && [ "$an_line" != "end $Q_ID" ]; do
        an_text="$an_text$an_line
"
    done <"$DIR/answer.$((Q_ID % 8))"; } 2>/dev/null
    if [ "$an_line" = "end $Q_ID" ]; then
        an_ifs=$IFS
        IFS='
'
        # shellcheck disable=SC2086
        set -- $an_text
        IFS=$an_ifs
        for an_line in "$@"; do
            case $an_line in
            survivor\ * | watch\ *) say "! ${an_line%% *} $Q_SEQ ${an_line#* }" ;;
            late\ n=0) ;;
            late\ *)
                put "$DIR/proof" LATE
                say "! $an_line"
                ;;
            proof\ *)
                an_state=${an_line#*state=}
                an_state=${an_state%% *}
                say "! proof $Q_SEQ ${an_line#* }"
                # A proof requested after the kill replaces the stored state, whether better or worse.
                [ "$Q_WHAT" = prove ] && [ -n "$TRIPPED" ] && [ "$Q_ORDERED" -ge "$KILLED_AT" ] &&
                    put "$DIR/proof" "$an_state"
                ;;
            esac
        done
        read_known_cgroups
    else
        report_unknown answer-cut
    fi
    [ "$Q_WHAT" != kill ] || retry_kill "$an_state"
    restart_next_timeout
}

# restart_next_timeout: the first queued job was waiting for the one that has just ended.
restart_next_timeout() {
    # shellcheck disable=SC2086
    set -- $QUEUE
    [ "$#" -eq 0 ] || { parse_queue_entry "$1" && shift && QUEUE="$Q_ID:$Q_WHAT:$Q_SEQ:$Q_ORDERED:$NOW $*"; }
}

# report_unknown WHY: report the result as unknown.
report_unknown() {
    case $Q_WHAT in
    watch) say "! watch $Q_SEQ processes=- cgroups=- comms=-" ;;
    prove | kill | end)
        say "! proof $Q_SEQ state=UNVERIFIED stopped=0 scans=0 took_ms=$(((NOW - Q_ORDERED) * 10)) detail=$1"
        ;;
    esac
}

# retry_kill STATE: store the state on the host. Without proof, keep killing and reporting for 2 s, because a write to
# a slow disk can delay an exit that long, and try again at 5 s.
# The immediate retry happens once per command, because it would spin if results cannot be written.
retry_kill() {
    put "$DIR/proof" "$1"
    REPORT_AT='' REPORT_SEQ=$Q_SEQ REPORT_ORDERED=$Q_ORDERED
    case $1 in CLEAN | STOPPED) return 0 ;; esac
    if [ $((NOW - Q_ORDERED)) -lt 100 ] && [ "${RETRIED_AT:-}" != "$Q_ORDERED" ]; then
        RETRIED_AT=$Q_ORDERED
        queue_job kill "$Q_SEQ" "$Q_ORDERED"
    elif [ $((NOW - Q_ORDERED)) -lt 100 ]; then
        REPORT_AT=$((Q_ORDERED + 100))
    elif [ $((NOW - Q_ORDERED)) -lt 200 ]; then
        REPORT_AT=$NOW
    elif [ $((NOW - Q_ORDERED)) -lt 500 ]; then
        REPORT_AT=$((Q_ORDERED + 500))
    fi
}

# keep_slow_worker ENTRY...: report each overdue job as unknown, once. A worker that cannot be replaced keeps running,
# because only its scan finds load that no watch has seen. It skips overdue jobs that do not kill, so that no backlog
# delays a kill. The first job stays queued in any case, so that the worker is replaced once the host can fork.
keep_slow_worker() {
    QUEUE=''
    for ks_entry in "$@"; do
        parse_queue_entry "$ks_entry"
        if [ $((NOW - Q_ASKED)) -ge 200 ] && [ "$Q_ID" -gt "$OVERDUE_JOB" ]; then
            OVERDUE_JOB=$Q_ID
            put "$DIR/overdue" "$Q_ID"
            report_unknown "$OVERDUE_WHY"
            case $Q_WHAT in
            watch | prove) [ -z "$QUEUE" ] || continue ;;
            kill) put "$DIR/proof" UNVERIFIED ;;
            esac
        fi
        QUEUE="$QUEUE $ks_entry"
    done
}

# replace_stuck_worker: replace the worker if its scan is overdue and the host can still fork. The stuck worker dies when
# the kernel releases it. Jobs younger than 2 s move to the new worker with their original times.
replace_stuck_worker() {
    # shellcheck disable=SC2086
    set -- $QUEUE
    [ "$#" -gt 0 ] || return 0
    parse_queue_entry "$1"
    [ "$OBSERVED_JOB" = "$1" ] || begin_observing "$Q_ASKED"
    OBSERVED_JOB=$1
    observe_scan "$WORKER"
    is_scan_overdue || return 0
    if is_child_alive "$WORKER" && ! can_fork; then
        keep_slow_worker "$@"
        return 0
    fi
    QUEUE='' WORKER_FLOOR=$JOBS
    end_scan "$WORKER"
    read_known_cgroups
    thaw_recorded "$DIR/frozen"
    WORKER=0
    if can_fork; then start_worker; fi
    for ov_entry in "$@"; do
        parse_queue_entry "$ov_entry"
        if [ "$Q_ID" -le "$OVERDUE_JOB" ]; then
            # Already reported as overdue, but a kill must still finish.
            [ "$Q_WHAT" != kill ] || queue_job kill "$Q_SEQ" "$Q_ORDERED"
        elif [ $((NOW - Q_ASKED)) -lt 200 ]; then
            queue_job "$Q_WHAT" "$Q_SEQ" "$Q_ORDERED" "$Q_ASKED"
        elif [ "$Q_WHAT" = kill ] && [ "$ov_entry" != "$1" ]; then
            # This kill has not scanned yet, however long it has waited.
            report_unknown "$OVERDUE_WHY"
            put "$DIR/proof" UNVERIFIED
            queue_job kill "$Q_SEQ" "$Q_ORDERED"
        else
            report_unknown "$OVERDUE_WHY"
            [ "$Q_WHAT" != kill ] || retry_kill UNVERIFIED
        fi
    done
}
