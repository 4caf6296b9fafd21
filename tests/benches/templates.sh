# Usage: templates.sh BIREME FLOOR [LANGUAGE...]
#
# Measures the HTTP template of each language under load, in a pod with a memory limit of 128Mi and a liveness probe. The peer
# is bare wasmtime without a limit, which is the example FLOOR of the crate `wasm`; `-` omits it. It also compares the pod with
# the same pod behind an Ingress, and with `wasmtime serve` if that is installed. Then it opens idle streams to a handler from
# the directory `templates`. It needs root, wrk and `cargo xtask setup`.
#
# PARTS     the tables to print (load turns streams)
# GUESTS    a directory that keeps the components; only missing ones are built
# DURATION  seconds of each load (3)
# STREAMS   number of idle streams (1000); more than the default concurrency also need CONCURRENCY, for its annotation
set -euo pipefail
floor=$([ "$2" = - ] || realpath --canonicalize-existing "$2")
target=$(realpath --canonicalize-missing "$(dirname "$0")/../../target")
guests=${GUESTS:+$(realpath --canonicalize-missing "$GUESTS")}
script=$(realpath "$0")
. "$(dirname "$0")/http-prelude.sh"
guests=${guests:-$PWD/guests} duration=${DURATION:-3}
languages=("${@:3}")
[ $# -gt 2 ] || languages=(rust c go python javascript)

declare -A handlers=([rust]=src/lib.rs [c]=main.c [go]=export_wasi_http_incoming_handler/hello.go [python]=app.py [javascript]=main.js)

# build LANGUAGE hello|stream
build() (
    export PATH=$target/tools/componentize-py/bin:$target/tools/go/bin:$PATH PYTHONPATH=$target/tools/componentize-py
    export GOPROXY=file://$target/tools/go-modules GOSUMDB=off CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$target/tmp/guests}
    local project=$1/$2 handler=${handlers[$1]}

    "$bireme" wasm new --language "$1" --kind http "$project"
    [ "$2" = hello ] || cp "$benches/templates/stream.${handler##*.}" "$project/$handler"
    case $1-$2 in
        rust-stream) cargo add --manifest-path "$project/Cargo.toml" futures-lite@1 ;;
        javascript-*) ln -s "$target/tools/tutorial/node_modules" "$project" ;;
    esac
    "$bireme" wasm build "$project" --output "$guests/$1-$2.wasm"
)

# The builds need the machine's network, and the cluster needs its own.
if [ -z "${IN_NAMESPACE:-}" ]; then
    mkdir -p "$guests"
    for language in "${languages[@]}"; do
        [ -n "${handlers[$language]:-}" ] || fail "$language is none of the languages: ${!handlers[*]}"
        for kind in hello stream; do
            [ -f "$guests/$language-$kind.wasm" ] || build "$language" $kind >&2
        done
    done
    IN_NAMESPACE=1 GUESTS=$guests unshare --net bash "$script" "$bireme" "${floor:--}" "${languages[@]}"
    exit
fi

pod() { "$bireme" get pod "$name" --output "jsonpath={.status.$1}"; }
wait_for() { eventually Hello get "http://$1/you"; }
# A container counts as restarted only when it is back, and its status follows a moment later.
restarts() { sleep 0.5; PATIENCE=60 wait_for "$address:8080"; sleep 0.5; pod 'containerStatuses[0].restartCount'; }
bare_restarts() { PATIENCE=60 wait_for 127.0.0.1:8080; echo 0; }

# start_pod GUEST ANNOTATIONS MEMORY [FIELDS]: sets `name` and `address`, and waits for the first response.
start_pod() {
    name=$1
    "$bireme" image import "$guests/$name.wasm" --name "$name:v1" > output 2>&1 || fail "$(cat output)"
    "$bireme" apply -f - > output <<END
{apiVersion: v1, kind: Pod, metadata: {name: $name, labels: {app: web}, annotations: {$2}}, spec: {terminationGracePeriodSeconds: 1, containers: [
  {name: app, image: "$name:v1", ports: [{containerPort: 8080}], resources: {requests: {memory: 128Mi}, limits: {memory: $3}}, ${4:-}}]}}
END
    eventually '^[0-9]' pod podIP
    address=$(pod podIP)
    wait_for "$address:8080"
}
delete_pod() { "$bireme" delete pod "$name" > output; }

load_row() { printf '%-11s %-14s %11s %10s %8s %7s %7s %7s %13s %8s %8s\n' "$@"; }

# load SERVER ADDRESS COMMAND...: prints a row for each number of connections. The command prints the restarts so far.
load() {
    local connections result before=0 after
    responses 1 8 "http://$2/you" > /dev/null
    for connections in 8 256 2000; do
        result=$(responses "$duration" $connections "http://$2/you")
        if after=$("${@:3}"); then
            load_row "$language" "$1" $connections $result $((after - before))
            before=$after
        else
            load_row "$language" "$1" $connections $result down
        fi
    done
}

measure_load() {
    local probe='httpGet: {port: 8080}, periodSeconds: 1'
    start_pod "$language-hello" '' 128Mi "startupProbe: {$probe, failureThreshold: 180}, livenessProbe: {$probe}"
    eventually true pod 'containerStatuses[0].started'
    load Bireme "$address:8080" restarts
    delete_pod

    [ -n "$floor" ] || return 0
    "$floor" "$guests/$language-hello.wasm" 127.0.0.1:8080 request > floor.log &
    local server=$!
    wait_for 127.0.0.1:8080
    load 'bare wasmtime' 127.0.0.1:8080 bare_restarts
    kill $server || true
    wait $server || true
}

turn_row() { printf '%-11s %10s %16s %6s %16s %6s %7s\n' "$@"; }
ratio() { awk -v own="$1" -v peer="$2" 'BEGIN { if (peer + 0) printf "%.2f", own / peer; else print "-" }'; }

# Prints the medians of five rounds with 32 connections, in which the servers take turns.
measure_turns() {
    local -A addresses=([ingress]=127.0.0.1:80)
    local server peer=
    start_pod "$language-hello" '' 128Mi
    addresses[pod]=$address:8080
    if command -v wasmtime > /dev/null; then
        # Like a pod, it resets instances in place. Its defaults are much slower.
        wasmtime serve -O pooling-allocator=y,pooling-pagemap-scan=auto \
            -O pooling-memory-keep-resident=16777216,pooling-table-keep-resident=1048576 \
            -S cli --max-instance-reuse-count 1 --addr 127.0.0.1:8081 "$guests/$language-hello.wasm" > wasmtime.log 2>&1 &
        peer=$! addresses[wasmtime]=127.0.0.1:8081
    fi
    for server in "${addresses[@]}"; do wait_for "$server"; responses 1 32 "http://$server/you" > /dev/null; done

    rm -f ./*.turns
    for _ in 1 2 3 4 5; do
        for server in "${!addresses[@]}"; do responses 1 32 "http://${addresses[$server]}/you" >> "$server.turns"; done
    done
    local pod ingress wasmtime=- errors
    pod=$(median pod.turns | cut -d' ' -f1) ingress=$(median ingress.turns | cut -d' ' -f1)
    [ -z "$peer" ] || { wasmtime=$(median wasmtime.turns | cut -d' ' -f1); kill "$peer"; wait "$peer" || true; }
    errors=$(awk '{ sum += $3 + $4 + $5 + $6 + $7 } END { print sum }' ./*.turns)
    turn_row "$language" "$pod" "$wasmtime" "$(ratio "$pod" "$wasmtime")" "$ingress" "$(ratio "$ingress" "$pod")" "$errors"
    delete_pod
}

stream_row() { printf '%-11s %12s %14s %18s %18s %12s\n' "$@"; }

# This pod has no liveness probe, because a restart would end the streams before their memory is read.
measure_streams() {
    local annotations='wasm.bireme.dev/request-timeout-ms.app: "600000"' container usage result
    start_pod "$language-stream" "$annotations${CONCURRENCY:+, wasm.bireme.dev/concurrency.app: \"$CONCURRENCY\"}" 16Gi
    eventually . pod 'containerStatuses[0].containerID'
    container=$(pod 'containerStatuses[0].containerID')
    usage=$(find /sys/fs/cgroup -ignore_readdir_race -path "*/${container##*/}/*" \
        \( -name memory.current -o -name memory.usage_in_bytes \) -print -quit || true)
    [ -n "$usage" ] || fail "the container $container has no memory cgroup"

    result=$(python3 "$benches/templates/idle_streams.py" "$address" 8080 "${STREAMS:-1000}" $timeout "$usage")
    stream_row "$language" $result
    delete_pod
}

start_cluster
"$bireme" apply -f - > output <<'END'
{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {selector: {app: web}, ports: [{port: 8080}]}}
---
{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: web},
  spec: {defaultBackend: {service: {name: web, port: {number: 8080}}}}}
END
for part in ${PARTS:-load turns streams}; do
    case $part in
        load) load_row language server connections 'requests/s' 'p99 (ms)' 503 500 other 'socket errors' timeouts restarts ;;
        turns) turn_row language 'requests/s' 'wasmtime serve' ratio 'through Ingress' ratio errors ;;
        streams) stream_row language 'idle streams' 'KiB for each' 'request (ms)' 'beside them (ms)' 'limited by' ;;
        *) fail "$part is none of the parts: load turns streams" ;;
    esac
    for language in "${languages[@]}"; do "measure_$part"; done
    echo
done
