# shellcheck shell=sh
# Restore the snapshot $2 in the private directory $1, start a temporary etcd on it, and print its revision and key
# count. $3 to $5 are etcd, etcdctl and etcdutl. The sockets are files in that directory, and there is no TCP port.
folder=$1 server=''
cd "$folder" || exit 1
umask 077
# The directory holds every Secret, so it also goes away when stressor is killed.
trap '[ -z "$server" ] || { kill -KILL "$server"; wait "$server"; } 2>/dev/null; rm -rf -- "$folder"' EXIT
trap 'exit 1' HUP INT PIPE TERM
peer=unix://peer:0 client=unix://client:0
"$5" snapshot restore "$2" --data-dir=data --name=rehearsal --initial-cluster="rehearsal=$peer" \
    --initial-advertise-peer-urls="$peer" >log 2>&1 || { tail -n 3 log >&2; exit 1; }
"$3" --name=rehearsal --data-dir=data --listen-peer-urls="$peer" --listen-client-urls="$client" \
    --advertise-client-urls="$client" --quota-backend-bytes=-1 >log 2>&1 &
server=$! attempts=0
until "$4" --endpoints="$client" --command-timeout=60s get '' --from-key --limit=1 --keys-only -w json 2>errors; do
    kill -0 "$server" 2>/dev/null || { echo "etcd exited: $(tail -n 1 log)" >&2; exit 1; }
    attempts=$((attempts + 1))
    [ "$attempts" -lt 30 ] || { tail -n 1 errors >&2; exit 1; }
    sleep 1
done
