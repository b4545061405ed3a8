# shellcheck shell=sh
# Print the tail of etcd's log. $1: the file that the process writes to, $2: its unit; each may be empty.
# The container log is preferred over the journal, because its name has the restart count.
limit=''
command -v timeout >/dev/null 2>&1 && limit='timeout -s KILL 4'
file=$1
if [ ! -f "$file" ]; then
    # A workload's etcd, or the one for events, may have the newest log.
    # shellcheck disable=SC2010
    file=$(ls -t /var/log/pods/kube-system_etcd-*/etcd/*.log /var/log/pods/openshift-etcd_etcd-*/etcd/*.log \
        2>/dev/null | grep -v _etcd-events- | head -n 1)
fi
unit=$2

# read_log COUNT: print the last lines of the file, or else of the unit's journal.
read_log() {
    if [ -f "$file" ]; then
        $limit tail -n "$1" -- "$file"
    else
        $limit journalctl --no-pager -q -o cat -n "$1" -S -15min -u "$unit"
    fi 2>/dev/null </dev/null | cut -c 1-600
}

lines=''
if [ -f "$file" ]; then
    echo "source=$file"
    lines=$(read_log 1000)
elif [ -n "$unit" ] && command -v journalctl >/dev/null 2>&1; then
    echo "source=journal of $unit"
    lines=$(read_log 1000)
fi
if [ -n "$lines" ]; then
    # A stack trace, or the rest of k3s, can push the reason for an exit out of the last 80 lines.
    wanted='"level":"(fatal|panic)"|level=fatal|panic: | C \| |removed from the cluster|ready to serve client'
    wanted="$wanted"'|fatal error: |\[signal SIG'
    earlier=$(printf '%s\n' "$lines" | grep -E "$wanted" | tail -n 8)
    case $lines in *'goroutine '*)
        # After a fatal error, Go prints the stack of every goroutine. The shorter limit keeps the rest in time.
        [ -z "$limit" ] || limit='timeout -s KILL 1'
        [ -n "$earlier" ] || earlier=$(read_log 50000 | grep -E "$wanted" | tail -n 8)
        ;;
    esac
    [ -z "$earlier" ] || printf '%s\n' "$earlier" | sed 's/^/earlier=/'
    printf '%s\n' "$lines" | tail -n 80 | sed 's/^/log=/'
fi
