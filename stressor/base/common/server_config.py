"""A shell function that reads RKE2 and k3s settings on a host, for probes and checks.

`print_server_settings DISTRIBUTION KEYS` prints KEY=VALUE lines; a later line overrides an earlier one. KEYS are joined
by `|`. It reads config.yaml, then config.yaml.d, then the unit: the k3s installer writes flags there, and k3s hides
them from /proc/PID/cmdline. The files are YAML or, under Rancher, JSON. They hold the cluster's token, so only the
selected keys leave the host.
"""

PRINT_SERVER_SETTINGS = r"""
print_server_settings() {
    for config in "/etc/rancher/$1/config.yaml" "/etc/rancher/$1/config.yaml.d/"*; do
        case $config in *.yaml | *.yml) ;; *) continue ;; esac
        [ -r "$config" ] || continue
        { sed -E 's/(^|[[:space:]])#.*//' "$config" 2>/dev/null </dev/null; echo; } |
            tr ',{}' '[\n*]' | tr -d "\"'\r" |
            sed -En "s/^[^a-z]*($2) *:[[:space:]]*(.*[^[:space:]])[[:space:]]*\$/\\1=\\2/p"
    done
    config=/etc/systemd/system/$1.service
    [ -r "$config" ] || return 0
    sed '/^[[:space:]]*#/d' "$config" 2>/dev/null </dev/null |
        tr -d "\"'\\\\" | tr -s '[:space:]' ' ' |
        grep -Eo -e "--($2)([= ][^- ][^ ]*)?" | sed -E 's/^--//; s/ /=/; /=/!s/$/=true/'
}
"""
