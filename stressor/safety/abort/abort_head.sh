# shellcheck shell=sh
# shellcheck disable=SC2016,SC2034,SC2329 # quoted text for other shells; some hosts need no sudo
# Stops all stressor load on the hosts below over SSH, and verifies that it is gone. Needs only sh and
# OpenSSH: no Python, lifeline file, Kubernetes API, DNS or prompt. It is safe to repeat and starts no load.
# It contains addresses, users, key paths and host keys, but no secrets. The private keys must be at those paths.
# A route that needs an SSH agent uses the pinned one. If that is gone or rejected, it uses $SSH_AUTH_SOCK.
#
#   sh abort-CLUSTER.sh [RUN] [SECONDS]
#
# RUN      Stop only this run. Default: all runs.
# SECONDS  Keep killing load that starts late for at least this long. Default: until the run's deadline.
# Exits 0 if every host is proven clean, else 4.
# Globbing is off, because host output is split into words.
set -uf
unset ENV BASH_ENV CDPATH TMOUT
umask 077
LC_ALL=C SHELL=/bin/sh SSH_ASKPASS=false SSH_ASKPASS_REQUIRE=never
export LC_ALL SHELL SSH_ASKPASS SSH_ASKPASS_REQUIRE
run=${1:-all} late=${2:--}
case $run in '' | *[!a-z0-9-]*) echo "usage: sh $0 [RUN] [SECONDS]" >&2; exit 2 ;; esac
case $late in -) ;; *[!0-9]*) echo "usage: sh $0 [RUN] [SECONDS]" >&2; exit 2 ;; esac
# Prefer tmpfs, because /tmp may be on a full or hung disk.
for place in "${TMPDIR:-/dev/shm}" /dev/shm /tmp; do
    work=$(mktemp -d "$place/stressor-abort.XXXXXX" 2>/dev/null) && break
done
[ -n "$work" ] || { echo "$0: cannot create a temporary directory; set TMPDIR" >&2; exit 4; }
# Remove only the directory that mktemp created.
trap 'rm -rf -- "$work"' EXIT
trap '' HUP
limit_s=20 pause_s=2 return=$(printf '\r') NO_AGENT='' PROXY='' OUTPUT=/dev/null scan_limit_s=0
detach='' PINNED_VARIABLES='' PINNED_AGENT='' BOTH_AGENTS=''
! command -v setsid >/dev/null || detach=setsid
started_s=$(date +%s 2>/dev/null)

# is_scanning: true if the host has reported in the file OUTPUT that its scan advances.
is_scanning() {
    while IFS= read -r sc_line; do
        case $sc_line in '! scanning'*) return 0 ;; esac
    done <"$OUTPUT"
    return 1
}

# run_with_timeout SECONDS COMMAND...: run it and send SIGKILL after that time. Does not need timeout(1).
# A crowded host that is still scanning gets scan_limit_s more. A silent one does not delay its next route.
run_with_timeout() {
    li_seconds=$1
    shift
    "$@" &
    li_child=$!
    (
        sleep "$li_seconds" &
        li_sleep=$!
        trap 'kill "$li_sleep" 2>/dev/null; exit 0' TERM
        wait "$li_sleep"
        if is_scanning; then
            sleep "$scan_limit_s" &
            li_sleep=$!
            wait "$li_sleep"
        fi
        kill -9 "$li_child"
    ) >/dev/null 2>&1 </dev/null &
    li_dog=$!
    wait "$li_child"
    li_code=$?
    kill "$li_dog" 2>/dev/null
    return $li_code
}

# run_ssh ARGUMENT...: run ssh with a timeout. With setsid(1), its proxy command has no terminal and ends with it.
run_ssh() {
    run_with_timeout "$limit_s" ${detach:+"$detach"} ssh "$@"
    rs_code=$?
    [ -z "$detach" ] || kill -9 "-$li_child" 2>/dev/null
    return $rs_code
}

# select_agent VARIABLE SOCKET: export the first of SOCKET and $SSH_AUTH_SOCK that lists a key within 2 s. ssh would
# wait for a frozen agent forever. Sets NO_AGENT if neither does.
select_agent() {
    OUTPUT=/dev/null
    for sa_socket in "$2" "${SSH_AUTH_SOCK:-}"; do
        if run_with_timeout 2 env "SSH_AUTH_SOCK=$sa_socket" ssh-add -l >/dev/null 2>&1; then
            export "$1=$sa_socket"
            [ "$sa_socket" = "${SSH_AUTH_SOCK:-}" ] || PINNED_VARIABLES="$PINNED_VARIABLES $1" PINNED_AGENT=$2
            return 0
        fi
    done
    unset "$1"
    NO_AGENT=$2
}

# switch_agents LOG: true if ssh was rejected with a pinned agent, and $SSH_AUTH_SOCK now replaces it. It forgets the
# variables that select_agent collected, so a route switches at most once.
switch_agents() {
    sw_variables=$PINNED_VARIABLES PINNED_VARIABLES='' sw_rejected=''
    [ -n "$sw_variables" ] || return 1
    while IFS= read -r sw_line; do
        case $sw_line in *'Permission denied ('* | *'Too many authentication failures'*) sw_rejected=1 ;; esac
    done <"$1"
    [ -n "$sw_rejected" ] || return 1
    run_with_timeout 2 ssh-add -l >/dev/null 2>&1 || return 1
    for sw_variable in $sw_variables; do export "$sw_variable=$SSH_AUTH_SOCK"; done
    BOTH_AGENTS="$PINNED_AGENT, $SSH_AUTH_SOCK"
}

# say HOST STATE DETAIL: print one line of at most 64 columns, unless the name is long.
say() {
    printf '  %-14s %-12s %.34s\n' "$1" "$2" "$3"
}

# is_count TEXT: true for a plain number. Host output is untrusted and may be printed.
is_count() {
    case $1 in '' | *[!0-9]* | ???????????????????*) return 1 ;; esac
}

# parse_proof WORD... -> STATE STOPPED: parse a proof line. Both are unchanged if it is invalid.
parse_proof() {
    pr_state='' pr_stopped='' pr_scans='' pr_took=''
    for pr_word in "$@"; do
        case $pr_word in
        state=*) pr_state=${pr_word#*=} ;;
        stopped=*) pr_stopped=${pr_word#*=} ;;
        scans=*) pr_scans=${pr_word#*=} ;;
        took_ms=*) pr_took=${pr_word#*=} ;;
        esac
    done
    is_count "$pr_stopped" && is_count "$pr_took" || return 1
    case $pr_state in
    SURVIVORS | UNVERIFIED) ;;
    CLEAN | STOPPED) is_count "$pr_scans" && [ "$pr_scans" -ge 2 ] || return 1 ;;
    *) return 1 ;;
    esac
    STATE=$pr_state STOPPED=$pr_stopped
}

# note_stopped_run RUN processes=N age_ms=N -> RUNS KILLED: a run that was killed on the host since this script began.
# Its guard may have been first, because the tombstone on one host makes a live run kill on all.
note_stopped_run() {
    case ${1:-} in '' | *[!a-z0-9-]*) return 0 ;; esac
    [ "$#" -ge 3 ] && is_count "${2#processes=}" && is_count "${3#age_ms=}" && is_count "$started_s" || return 0
    [ "${3#age_ms=}" -lt $((($(date +%s) - started_s + 1) * 1000)) ] || return 0
    RUNS="$RUNS $1"
    [ "${2#processes=}" -le "$KILLED" ] || KILLED=${2#processes=}
}

# downgrade_for_survivors SURVIVORS: downgrade a clean state to UNVERIFIED if the host also reported survivors.
downgrade_for_survivors() {
    case $STATE in CLEAN | STOPPED) [ "$1" -eq 0 ] || STATE=UNVERIFIED ;; esac
}

# parse_kill_output OUTPUT -> STATE STOPPED SURVIVED STUCK LATE: parse the last proof line. STATE is empty if there is
# none. Only a proof for this run with sequence number 0 counts, never an exit code or silence. STUCK counts the
# survivors in state D. LATE is how long the host keeps killing late-starting load, in seconds, or empty.
# A test checks that this matches parse_kill_output in guard/protocol.py.
parse_kill_output() {
    STATE='' STOPPED='' SURVIVED=0 STUCK=0 LATE='' RUNS='' KILLED=0 an_survivors=0 an_stuck=0
    while read -r an_bang an_word an_order an_rest; do
        case "$an_bang $an_word $an_order" in
        '! hello kill') [ "${an_rest%% *}" = "$run" ] || { STATE='' && return 0; } ;;
        '! survivor 0')
            an_survivors=$((an_survivors + 1))
            case " $an_rest " in *' state=D '*) an_stuck=$((an_stuck + 1)) ;; esac
            ;;
        '! late left_s='*) is_count "${an_order#*=}" && LATE=${an_order#*=} ;;
        '! stopped '*)
            # shellcheck disable=SC2086
            note_stopped_run "$an_order" $an_rest
            ;;
        '! proof 0')
            # shellcheck disable=SC2086
            parse_proof $an_rest || continue
            downgrade_for_survivors "$an_survivors"
            SURVIVED=$an_survivors STUCK=$an_stuck an_survivors=0 an_stuck=0
            ;;
        esac
    done <"$1"
    downgrade_for_survivors "$an_survivors"
    case $STATE in CLEAN | STOPPED) [ "$KILLED" -le "$STOPPED" ] || STATE=STOPPED STOPPED=$KILLED ;; esac
}

# try_route NUMBER CONFIG KNOWN_HOSTS PREFIX: try one route of host NUMBER. True if the host answered.
try_route() {
    wa_at="$work/$1" OUTPUT="$work/$1.out"
    printf '%s\n' "$2" "  UserKnownHostsFile \"$wa_at.known\"" >"$wa_at.config" &&
        printf '%s\n' "$3" >"$wa_at.known" || return 1
    run_ssh -F "$wa_at.config" -o ConnectTimeout=8 stressor-target \
        "$4 $run script $late" >"$wa_at.out" 2>"$wa_at.log" </dev/null
    explain_missing_proof $?
    parse_kill_output "$wa_at.out"
    if [ -z "$STATE" ] && switch_agents "$wa_at.log"; then
        try_route "$@"
        return
    fi
    [ -n "$STATE" ] || is_key_changed "$wa_at.log"
}

# is_key_changed LOG: true, with STATE=KEY_CHANGED, if ssh rejected the host key. No command was sent, and no other
# route is tried.
is_key_changed() {
    while IFS= read -r ch_line; do
        case $ch_line in
        'Host key verification failed.'*) STATE=KEY_CHANGED && return 0 ;;
        esac
    done <"$1"
    return 1
}

# explain_missing_proof CODE -> SILENT: why a host that may have been reached gave no proof. 255 means that ssh did not
# reach it.
explain_missing_proof() {
    case $1 in
    255) ;;
    124 | 137) SILENT='no proof; killed or timed out' ;;
    *) SILENT="no proof, exit $1" ;;
    esac
}

# kill_locally NUMBER PREFIX: run the kill on the local machine.
kill_locally() {
    OUTPUT="$work/$1.out"
    run_with_timeout "$limit_s" sh -c "$2 $run script $late" >"$work/$1.out" 2>"$work/$1.log" </dev/null
    explain_missing_proof $?
    parse_kill_output "$work/$1.out"
}

# should_retry: true if a retry may bring proof from a host that was reached. Saves the state in FIRST.
should_retry() {
    FIRST=$STATE
    case $STATE in
    CLEAN | STOPPED | KEY_CHANGED) return 1 ;;
    '') [ -n "$SILENT" ] || return 1 ;;
    esac
    sleep "$pause_s"
}

# read_last_error LOG -> WHY: the last line of LOG, with control characters replaced.
read_last_error() {
    WHY=''
    while IFS= read -r wh_line; do [ -z "$wh_line" ] || WHY=$wh_line; done <"$1"
    WHY=${WHY%"$return"}
    case $WHY in *[!\ -~]*) WHY=$(printf '%s' "$WHY" | tr -c ' -~' '?') ;; esac
}

# print_result NUMBER NAME: print the host's state and save it for the verdict.
print_result() {
    case $STATE in
    CLEAN) say "$2" "$STATE" 'no load found' ;;
    STOPPED) say "$2" "$STATE" "$STOPPED processes killed" ;;
    '')
        if [ -n "$SILENT" ]; then
            STATE=UNVERIFIED
            say "$2" "$STATE" "$SILENT"
        else
            STATE=UNREACHABLE
            read_last_error "$work/$1.log"
            say "$2" "$STATE" "${WHY##*: }"
            [ -z "$NO_AGENT" ] || printf '    %s\n' "no key in the SSH agent at $NO_AGENT" \
                'start an agent, run ssh-add, and retry with SSH_AUTH_SOCK set'
            [ -z "$BOTH_AGENTS" ] || printf '    %s\n' "SSH agents tried: $BOTH_AGENTS"
            [ -z "$PROXY" ] || printf '    %s\n' "check that the proxy command works: $PROXY"
        fi
        ;;
    SURVIVORS)
        if [ "$STUCK" -gt 0 ]; then
            say "$2" "$STATE" "$SURVIVED left, $STUCK blocked on I/O (D)"
        else
            say "$2" "$STATE" "$SURVIVED survived the kill"
        fi
        ;;
    KEY_CHANGED) say "$2" "$STATE" 'host key changed; no command sent' ;;
    *) say "$2" "$STATE" 'load may be running; check host' ;;
    esac
    printf '%s\n' "$STATE ${LATE:-0}${RUNS:-}" >"$work/$1.state"
}

# print_scope COUNT: what the verdict covers. The script does not know hosts that joined after it was written.
print_scope() {
    if [ "$run" = all ]; then ps_runs='all runs'; else ps_runs="only run $run"; fi
    echo "scope    $ps_runs, on the $1 hosts in this script"
}

# print_verdict COUNT
print_verdict() {
    ve_at=0 ve_bad=0 ve_staying=0 ve_least='' ve_all_runs=''
    while [ "$ve_at" -lt "$1" ]; do
        ve_at=$((ve_at + 1)) ve_state='' ve_late='' ve_runs=''
        { read -r ve_state ve_late ve_runs <"$work/$ve_at.state"; } 2>/dev/null
        for ve_run in $ve_runs; do
            case "$ve_all_runs " in *" $ve_run "*) ;; *) ve_all_runs="$ve_all_runs $ve_run" ;; esac
        done
        if [ "${ve_late:-0}" -gt 0 ]; then
            ve_staying=$((ve_staying + 1))
            [ "${ve_least:-$ve_late}" -lt "$ve_late" ] || ve_least=$ve_late
        fi
        case $ve_state in CLEAN | STOPPED) ;; *) ve_bad=$((ve_bad + 1)) ;; esac
    done
    if [ "$1" -eq 0 ]; then
        echo 'NOTHING  this script lists no hosts, so nothing was stopped'
        exit 4
    fi
    for ve_run in $ve_all_runs; do echo "aborted  run $ve_run"; done
    print_scope "$1"
    if [ "$ve_staying" -gt 0 ]; then
        echo "late     load is killed on $ve_staying of $1 hosts for $ve_least s"
    fi
    if [ "$ve_bad" -gt 0 ]; then
        echo "NOT PROVEN  $ve_bad of $1 hosts; retry, or run on their consoles:"
        echo "            sh /run/stressor/RUN/kill.sh"
        exit 4
    fi
    echo "STOPPED  all $1 hosts proven clean"
    exit 0
}
