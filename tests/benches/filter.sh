# Usage: filter.sh BIREME
#
# Compares an HTTP filter with nginx's `auth_request` to a local service. It needs root, nginx, wrk and the C toolchain.
# The filter is the C template, which checks an HMAC. The service of nginx admits every request without any work.
set -euo pipefail
[ -n "${IN_NAMESPACE:-}" ] || IN_NAMESPACE=1 exec unshare --net bash "$0" "$@"
. "$(dirname "$0")/docker-prelude.sh"
ip link set lo up
ip address add 192.0.2.1/32 dev lo

# start_nginx NAME WORKERS CONFIGURATION
start_nginx() {
    echo "daemon off; pid $PWD/$1.pid; worker_processes $2; events {} http { access_log off; keepalive_requests 1000000; $3 }" > "$1.conf"
    nginx -e stderr -c "$PWD/$1.conf" &
}
start_nginx backend 1 'server { listen 9000; return 200 hello; }'
start_nginx auth 1 'server { listen 9001; return 204; }'
start_nginx proxy auto 'upstream backend { server 192.0.2.1:9000; keepalive 64; } upstream auth { server 192.0.2.1:9001; keepalive 64; }
    proxy_http_version 1.1; proxy_set_header connection "";
    server { listen 8000; location / { proxy_pass http://backend; } }
    server { listen 8001; location / { auth_request /auth; proxy_pass http://backend; } location = /auth { internal; proxy_pass http://auth; } }'

export KUBECONFIG=$PWD/kubeconfig
"$bireme" up --ephemeral --kubeconfig kubeconfig 2> up.log &
eventually 'ready in' cat up.log
{
    "$bireme" plugin new --language c --world filter auth
    "$bireme" plugin build auth
    "$bireme" image import auth/auth.wasm --name auth:v1
    "$bireme" apply -f auth/deployment.yaml -f - <<'END'
{apiVersion: v1, kind: Secret, metadata: {name: auth}, stringData: {key: test-key}}
---
{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {ports: [{port: 80}]}}
---
{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: web, labels: {kubernetes.io/service-name: web}},
  addressType: IPv4, ports: [{port: 9000}], endpoints: [{addresses: [192.0.2.1]}]}
---
{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: plain},
  spec: {rules: [{host: plain}], defaultBackend: {service: {name: web, port: {number: 80}}}}}
---
{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: filtered, annotations: {ingress.bireme.dev/filters: auth}},
  spec: {defaultBackend: {service: {name: web, port: {number: 80}}}}}
END
} > setup.log 2>&1
authorization=$(grep -o 'authorization: .*' auth/cases/valid.yaml)
eventually hello get --header "$authorization" localhost

# measure NAME HOST PORT
measure() {
    wrk --threads 1 --connections 32 --duration 5s --header "Host: $2" --header "$authorization" "http://127.0.0.1:$3" > output
    ! grep -E 'Non-2xx|Socket errors' output || fail "$1: requests have failed"
    awk '/^Requests\/sec/ { printf "%d\n", $2 }' output >> "$1"
}
for _ in 1 2 3; do
    measure bireme.plain plain 80
    measure nginx.plain plain 8000
    measure bireme.checked filtered 80
    measure nginx.checked filtered 8001
done

row() { printf '%-24s %8s %8s\n' "$@"; }
row "requests per second" Bireme nginx
row "without a check" "$(median bireme.plain)" "$(median nginx.plain)"
row "with a check" "$(median bireme.checked)" "$(median nginx.checked)"
