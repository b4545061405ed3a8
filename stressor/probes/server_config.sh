# shellcheck shell=sh
# Print selected settings of RKE2 or k3s as KEY=VALUE, in the order in which they override each other.
# $1: rke2 or k3s. $2: the keys, joined by |. The files are YAML or, under Rancher, JSON. They hold the
# cluster's token, so nothing but the selected keys leaves the host.
print_server_settings() {
    for config in "/etc/rancher/$1/config.yaml" "/etc/rancher/$1/config.yaml.d/"*; do
        case $config in *.yaml | *.yml) ;; *) continue ;; esac
        [ -r "$config" ] || continue
        # The last line may lack its newline.
        { sed -E 's/(^|[[:space:]])#.*//' "$config" 2>/dev/null </dev/null; echo; } |
            tr ',{}' '[\n*]' | tr -d "\"'\r" |
            sed -En "s/^[^a-z]*($2) *:[[:space:]]*(.*[^[:space:]])[[:space:]]*\$/\\1=\\2/p"
    done
    # The k3s installer writes flags into the unit, and k3s hides them from /proc/PID/cmdline.
    config=/etc/systemd/system/$1.service
    [ -r "$config" ] || return 0
    sed '/^[[:space:]]*#/d' "$config" 2>/dev/null </dev/null | tr -d "\"'\\\\" | tr -s '[:space:]' ' ' |
        grep -Eo -e "--($2)([= ][^- ][^ ]*)?" | sed -E 's/^--//; s/ /=/; /=/!s/$/=true/'
}
