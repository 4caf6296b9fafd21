# Usage: components.sh BIREME FLOOR
#
# Compares `bireme wasm run` with bare wasmtime, which is the example FLOOR of the crate `wasm`, for the HTTP templates in
# Python and JavaScript. Starts are measured once, and rates are medians. It needs root, wrk, npm and `cargo xtask setup`.
set -euo pipefail
floor=$(realpath "$2") tools=$(realpath "$(dirname "$0")/../../target/tools")
. "$(dirname "$0")/docker-prelude.sh"
export PATH=$tools/componentize-py/bin:$PATH PYTHONPATH=$tools/componentize-py BIREME_WASM_DIR=$PWD/cache

# Only the servers and their clients use this network namespace, because npm needs the machine's network.
isolated sleep infinity &
namespace=$!
inside() { nsenter --target "$namespace" --net "$@"; }

# serve PORT COMMAND...: starts a server, and waits for its first response.
serve() {
    nsenter --target "$namespace" --net "${@:2}" > server.log 2>&1 &
    eventually Hello inside curl --silent --noproxy '*' "http://127.0.0.1:$1/you"
}
stop() { kill "$@"; wait "$@" || true; }
# start NAME COMMAND...
start() { milliseconds serve 8080 "${@:2}" > "$language.$1"; stop $!; }
# load NAME PORT
load() {
    inside wrk --threads 1 --connections 8 --duration 3s "http://127.0.0.1:$2/you" > output
    ! grep -E 'Non-2xx|Socket errors' output || fail "$1: requests have failed"
    awk '/^Requests\/sec/ { printf "%d\n", $2 }' output >> "$language.$1"
}

declare -A sources=([python]=app.py [javascript]=main.js)
for language in python javascript; do
    "$bireme" wasm new --language "$language" --kind http "$language" > output
    [ "$language" = python ] || npm install --ignore-scripts --prefix "$language" > output
    "$bireme" wasm build "$language" > output
    component=$language/$language.wasm

    rm -rf cache
    start baseline "$bireme" wasm run --baseline "$component"
    rm -rf cache
    start first "$bireme" wasm run "$component"
    start bare "$floor" "$component" 127.0.0.1:8080 connection
    start unchanged "$bireme" wasm run "$component"
    sed -i 's/Hello,/Hello again,/' "$language/${sources[$language]}"
    "$bireme" wasm build "$language" > output
    start edited "$bireme" wasm run "$component"

    serve 8080 "$bireme" wasm run "$component" && ours=$!
    serve 8081 "$floor" "$component" 127.0.0.1:8081 request
    for _ in 1 2 3 4 5; do load rate 8080; load bare-rate 8081; done
    stop "$ours" $!
done

row() { printf '%-48s %10s %10s\n' "$@"; }
result() { row "$2" "$(median "python.$1")" "$(median "javascript.$1")"; }
row "" Python JavaScript
result first "first start (ms)"
result bare "  of bare wasmtime"
result baseline "  with --baseline"
result edited "start after an edit (ms)"
result unchanged "start without a change (ms)"
result rate "requests per second, an instance for each"
result bare-rate "  of bare wasmtime"
