# Usage: full-node.sh BIREME
#
# Compares the start of a Linux pod on an empty node with one on a node that runs PODS (800) others. The nodes take turns.
# Times are medians, from a watch's first event of the pod until it is Running. It needs root, docker and kubectl.
set -euo pipefail
. "$(dirname "$0")/docker-prelude.sh"
pods=${PODS:-800}
declare -A clusters watches

on() { nsenter --target "${clusters[$1]}" --net kubectl --kubeconfig "$1.kubeconfig" "${@:2}"; }
for node in empty full; do
    start_bireme "$node" "docker: {socket: $PWD/$node.sock}"$'\n'"node: {maxPods: $((pods + 10))}"
    clusters[$node]=$!
    export DOCKER_HOST=unix://$PWD/$node.sock
    rm -rf root && import_box
    # Pods would try to pull the tag `latest`.
    docker tag box box:1
    exec {watch}< <(on "$node" get pods --watch --selector run --output jsonpath='{.metadata.name} {.status.phase}{"\n"}')
    watches[$node]=$watch
done
on full create deployment others --image box:1 --replicas "$pods" -- sleep 9999 > output
on full rollout status deployment/others --timeout 10m > output
sleep 10

# wait_for NODE POD PHASE
wait_for() {
    local event=
    until [ "$event" = "$2 $3" ]; do read -r -t 60 -u "${watches[$1]}" event || fail "$2 did not become $3"; done
}
for round in $(seq 41); do
    for node in empty full; do
        on "$node" run "pod-$round" --image box:1 -- sleep 9999 > output &
        wait_for "$node" "pod-$round" Pending
        start=$EPOCHREALTIME
        wait_for "$node" "pod-$round" Running
        echo $(((${EPOCHREALTIME/./} - ${start/./}) / 1000)) >> "$node.times"
        wait $!
        on "$node" delete pod "pod-$round" --now > output
    done
done

row() { printf '%-36s %8s\n' "$@"; }
row "on an empty node (ms)" "$(median empty.times)"
row "beside $pods pods (ms)" "$(median full.times)"
