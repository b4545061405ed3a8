# shellcheck shell=sh
# Print the tail of etcd's log. $1: the file that the process writes to, $2: its unit; each may be empty.
# The container log is preferred over the journal, because its name has the restart count.
limit=''
command -v timeout >/dev/null 2>&1 && limit='timeout -s KILL 4'
file=$1
if [ ! -f "$file" ]; then
    # shellcheck disable=SC2012
    file=$(ls -t /var/log/pods/*_etcd-*/etcd/*.log 2>/dev/null | head -n 1)
fi
lines=''
if [ -f "$file" ]; then
    echo "source=$file"
    lines=$($limit tail -n 1000 -- "$file" 2>/dev/null </dev/null | cut -c 1-600)
elif [ -n "$2" ] && command -v journalctl >/dev/null 2>&1; then
    echo "source=journal of $2"
    lines=$($limit journalctl --no-pager -q -o cat -n 1000 -S -15min -u "$2" 2>/dev/null </dev/null |
        cut -c 1-600)
fi
if [ -n "$lines" ]; then
    # A stack trace, or the rest of k3s, can push the reason for an exit out of the last 80 lines.
    wanted='"level":"(fatal|panic)"|level=fatal|panic: | C \| |removed from the cluster|ready to serve client'
    printf '%s\n' "$lines" | grep -E "$wanted" | tail -n 5 | sed 's/^/earlier=/'
    printf '%s\n' "$lines" | tail -n 80 | sed 's/^/log=/'
fi
