# shellcheck shell=busybox disable=SC3045  # BusyBox has `read -t` and `read -d`.
# Run stress-ng, and keep its CPU workers at a level by stopping and continuing them.
#   $1  the number of CPU workers, which are stress-ng's first children
#   $2  the level of all workers together, in percent of a core
#   $3  stress-ng's --timeout, in seconds
#   $4  the largest backlog, in seconds of the level
# The rest is stress-ng's command line.
#
# The level adds to a backlog of CPU time, and what the workers really use is taken from it. The level's whole cores
# keep running. One more worker runs while there is a backlog, and another for each further second of it.
#
# This shell is stress-ng's parent, so that the container ends if it dies, and no worker goes on unpaced.
# Times are microseconds. Do not write two dollar signs in a row: Kubernetes makes one of them.
second=1000000 min_pause=50000 max_pause=500000 start_cost=10000
workers=$1 level=$2 timeout=$(($3 * second)) max_backlog=$(($2 * $4 * second / 100))
whole_cores=$((level / 100))
shift 4

# Without a worker's CPU time, it would run at full speed. A kernel that does not count prints zeros.
if ! grep -qs '[1-9]' /proc/self/schedstat; then
    echo 'not started: /proc/self/schedstat shows no CPU time. Use a kernel with CONFIG_SCHED_INFO, or a load of 100%'
    exit 3
fi

# Waiting for a pipe that stays empty costs far less than starting `sleep`.
exec 3<> <(:)
pause() { digits=$((second + $1)) && read -r -t "0.${digits#1}" _ <&3; }
read_clock() { read -r -d ' ' now </proc/uptime && now=$((${now%.*} * second + (1${now#*.} - 100) * 10000)); }

read_clock || exit
"$@" &
tool=$!
is_ending=''
trap 'trap "" TERM; is_ending=yes; kill "$tool"' TERM

pids=''
while [ -z "$pids" ] && kill -0 "$tool" 2>/dev/null; do
    pause "$start_cost"
    # shellcheck disable=SC2046
    set -- $(grep -ls "^PPid:.$tool\$" /proc/[0-9]*/status | cut -d/ -f3 | sort -n | head -n "$workers")
    [ $# -lt "$workers" ] || pids=$*
done

read_clock
before=$now end=$((now + timeout)) used_before=0 backlog=0
while [ -z "$is_ending" ] && [ "$now" -lt "$end" ] && kill -0 "$tool"; do
    used=0 started=''
    for pid in $pids; do
        read -r -d ' ' used_ns <"/proc/$pid/schedstat" || continue
        used=$((used + used_ns / 1000))
        # A worker sets its own time limit as it starts, so it must not be stopped before that.
        if [ $((used_ns / 1000)) -lt "$start_cost" ]; then end=$((now + timeout)); else started="$started $pid"; fi
    done
    backlog=$((backlog + level * (now - before) / 100 - (used - used_before)))
    # After a long shortage, the load must not stay above its level for long.
    [ "$backlog" -le "$max_backlog" ] || backlog=$max_backlog
    before=$now used_before=$used

    running=$(((whole_cores * second + backlog + second - 1) / second))
    for pid in $started; do
        if [ "$running" -gt 0 ]; then kill -CONT "$pid"; else kill -STOP "$pid"; fi
        running=$((running - 1))
    done

    # Workers that are ahead need no attention until the level has caught up with them.
    ahead=$((min_pause - 100 * backlog / level))
    pause $((backlog > 0 ? min_pause : ahead < max_pause ? ahead : max_pause))
    read_clock
done 2>/dev/null

# A stopped worker cannot act on its time limit or on SIGTERM.
# shellcheck disable=SC2086
kill -CONT $pids 2>/dev/null
wait "$tool"
