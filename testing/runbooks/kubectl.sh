#!/bin/bash
# A stand-in for the calls of kubectl in the manual. The pod raftd-0 is a process on n1, and so on,
# with the user and flags of statefulset.yaml. Images and probes are not run.
set -euo pipefail

field() { sed -n "s/^ *$1: //p" statefulset.yaml; }
user=$(field runAsUser)

# on NUMBER COMMAND...: runs a command on the machine of a pod.
on() { ssh "n$(($1 + 1))" "$(printf '%q ' "${@:2}")"; }

ready() {
    on "$1" curl -fs --retry 60 --retry-delay 1 --retry-all-errors \
        'http://127.0.0.1:2381/readyz?exclude=non_learner'
}

scale() {
    local before i variables command
    before=$(cat .replicas 2> /dev/null || echo 0)
    for ((i = $1; i < before; i++)); do on $i systemctl stop pod; done
    for ((i = before; i < $1; i++)); do
        variables="s/\$(POD)/raftd-$i/g; s/\$(NAMESPACE)/default/g"
        command="raftd $(sed -n "$variables; s/^ *- --/--/p" statefulset.yaml)"
        if [ -e .maintenance ]; then command='sleep infinity'; fi
        on $i install -d -o root -g "$(field fsGroup)" -m 2775 /var/lib/raftd
        on $i systemd-run --quiet --collect --unit pod --property Restart=always \
            --setenv "$(< .secret)" \
            setpriv --reuid "$user" --regid "$user" --clear-groups $command
    done
    echo "$1" > .replicas
}

case "$*" in
'create secret generic raftd --from-literal='*) echo "${5#*=}" > .secret ;;
'apply -f statefulset.yaml')
    if [ -e .maintenance ]; then grep -qx 0 .replicas; fi
    rm -f .maintenance
    scale "$(field replicas)" ;;
'patch statefulset raftd --patch-file maintenance.yaml')
    grep -qx 0 .replicas
    cp maintenance.yaml .maintenance ;;
'scale statefulset raftd --replicas='*) scale "${4#*=}" ;;
'wait --for=delete pod'*) ;; # `scale` has waited.
'delete pod raftd-'*) on "${3#raftd-}" systemctl restart pod ;;
'wait --for=create pod/raftd-'*) ;; # `delete` has waited.
'wait --for=condition=Ready pod/raftd-'*) ready "${3#pod/raftd-}" ;;
'wait --for=jsonpath={.status.readyReplicas}='*' statefulset/raftd '*)
    grep -qx "${2##*=}" .replicas
    if [ -e .maintenance ]; then exit; fi
    for ((i = 0; i < $(cat .replicas); i++)); do ready $i; done ;;
'exec '*)
    if [ "$2" = -i ]; then shift; else exec < /dev/null; fi
    if [[ ! -e .maintenance && $4 != raft* ]]; then echo "the image has no $4" >&2; exit 1; fi
    on "${2#raftd-}" env --chdir /var/lib/raftd \
        setpriv --reuid "$user" --regid "$user" --clear-groups "${@:4}" ;;
*) echo "the stand-in does not know: kubectl $*" >&2; exit 1 ;;
esac
