# shellcheck shell=sh
# Run stress-ng's command line, with the pause in seconds between two writes of its memory. 0 writes it only once.
# Only swap can take the pages away. If it is unknown whether there is swap, they are rewritten.
pause_s=5
if grep -qs '^SwapTotal: *0 kB' /proc/meminfo; then pause_s=0; fi
exec "$@" --vm-hang "$pause_s"
