# Usage: filter.sh BIREME
#
# Compares an HTTP filter with nginx's `auth_request` to a local service. It needs root, nginx, wrk and the C toolchain.
# The filter is the C template, which checks an HMAC in a header. The service of nginx admits every request without any work.
# Rates and latencies are the medians of the rounds, and errors are their sums.
#
# DURATION     seconds of each load, and the limit of each download (5)
# ROUNDS       number of rounds (3)
# CONNECTIONS  number of connections (32)
set -euo pipefail
[ -n "${IN_NAMESPACE:-}" ] || IN_NAMESPACE=1 exec unshare --net bash "$0" "$@"
. "$(dirname "$0")/http-prelude.sh"
duration=${DURATION:-5}
start_cluster
truncate --size 1G large

# start_nginx NAME WORKERS CONFIGURATION
start_nginx() {
    echo "daemon off; user root; pid $PWD/$1.pid; worker_processes $2; events { worker_connections 8192; } http { access_log off; keepalive_requests 1000000; $3 }" > "$1.conf"
    nginx -e stderr -c "$PWD/$1.conf" &
}
start_nginx backend 1 "server { listen 9000; location / { return 200 hello; } location = /large { root $PWD; sendfile on; } }"
start_nginx auth 1 'server { listen 9001; return 204; }'
start_nginx proxy auto 'upstream backend { server 192.0.2.1:9000; keepalive 64; } upstream auth { server 192.0.2.1:9001; keepalive 64; }
    proxy_http_version 1.1; proxy_set_header connection ""; proxy_max_temp_file_size 0;
    server { listen 8000; location / { proxy_pass http://backend; } }
    server { listen 8001; location / { auth_request /auth; proxy_pass http://backend; } location = /auth { internal; proxy_pass http://auth; } }'

# route HOST [ANNOTATIONS]
route() {
    "$bireme" apply -f - <<END
{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: $1, annotations: {${2:-}}}, spec: {rules: [
  {host: $1, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]}}
END
}
# filter NAME INSTANCES: runs the filter with this lifetime of its instances, in front of the host NAME.
filter() {
    "$bireme" apply -f - <<END
{apiVersion: v1, kind: Pod, metadata: {name: $1, labels: {app: $1}, annotations: {wasm.bireme.dev/instances.auth: $2}},
  spec: {containers: [{name: auth, image: "auth:v1", env: [{name: TOKEN_KEY, value: test-key}], ports: [{containerPort: 8080}]}]}}
---
{apiVersion: v1, kind: Service, metadata: {name: $1}, spec: {selector: {app: $1}, ports: [{port: 80, targetPort: 8080}]}}
END
    route "$1" "ingress.bireme.dev/filters: $1"
}
{
    "$bireme" plugin new --language c --world filter auth
    "$bireme" plugin build auth
    "$bireme" image import auth/auth.wasm --name auth:v1
    "$bireme" apply -f - <<'END'
{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {ports: [{port: 80}]}}
---
{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: web, labels: {kubernetes.io/service-name: web}},
  addressType: IPv4, ports: [{port: 9000}], endpoints: [{addresses: [192.0.2.1]}]}
END
    route plain
    filter fresh per-request
    filter reused reuse=10000
} > setup.log
authorization=$(grep -o 'authorization: .*' auth/cases/valid.yaml)

variants=(nginx auth_request plain fresh reused)
declare -A ports=([nginx]=8000 [auth_request]=8001 [plain]=80 [fresh]=80 [reused]=80)
for variant in "${variants[@]}"; do
    eventually hello get --header "Host: $variant" --header "$authorization" "127.0.0.1:${ports[$variant]}"
done
for variant in fresh reused; do is 401 get --header "Host: $variant" --write-out '%{http_code}' 127.0.0.1; done

# measure VARIANT: adds a line to the file `VARIANT.results`, with the columns of `responses` and those of a download.
measure() {
    local url=http://127.0.0.1:${ports[$1]} headers=(--header "Host: $1" --header "$authorization") load download
    load=$(responses "$duration" "${CONNECTIONS:-32}" "$url" "${headers[@]}")
    download=$(curl --silent --max-time "$duration" --output /dev/null "${headers[@]}" \
        --write-out '%{http_code} %{exitcode} %{speed_download}' "$url/large" || true)
    # Exit code 28 means that the time was up before the end of the body.
    echo "$load" "$(awk '{ ok = $1 == 200 && ($2 == 0 || $2 == 28); printf "%d %d", ok * $3 / 1e6, !ok }' <<< "$download")" >> "$1.results"
}
for _ in $(seq "${ROUNDS:-3}"); do
    for variant in "${variants[@]}"; do measure "$variant"; done
done

sum() { awk '{ sum += $1 } END { print sum }' "$1"; }
row() { printf '%-20s %10s %13s %10s %12s %12s\n' "$@"; }
# result TITLE COLUMN median|sum
result() { row "$1" $(for variant in "${variants[@]}"; do $3 <(cut -d ' ' -f "$2" "$variant.results"); done); }
row "" nginx "nginx with" Bireme "filter," "filter,"
row "" "" auth_request "" per-request reuse
result "requests per second" 1 median
result "p99 (ms)" 2 median
result "status 503" 3 sum
result "status 500" 4 sum
result "other statuses" 5 sum
result "socket errors" 6 sum
result timeouts 7 sum
result "download (MB/s)" 8 median
result "failed downloads" 9 sum
