# A filter answers the Ingress proxy, and refuses callers that lack the proxy's key.
kubectl() { "$KUBECTL" "$@"; }
signature=$(printf ann.4102444800 | openssl dgst -sha256 -hmac change-me -r | cut -d ' ' -f 1)
valid=(--header "authorization: Bearer ann.4102444800.$signature" --max-time 100)
key_secret() { kubectl get secret bireme-filter-key --namespace kube-system "$@"; }

# Calls the filter's pod without the proxy.
check_direct_call() {
    local address
    address=$(kubectl get pods -l app=auth -o 'jsonpath={.items[0].status.podIP}')
    has 'only the Ingress proxy may call' get "${valid[@]}" --http2-prior-knowledge --request POST "$address:$port"
}
upgrade_check() { bireme upgrade --check --data-dir "$DATA" --kubeconfig "$KUBECONFIG" || true; }

import_box
kubectl run web --image box --image-pull-policy Never --command -- serve hello
kubectl expose pod web --port 80
kubectl create ingress web --rule '/*=web:80'
eventually '^hello$' get localhost
refused NotFound key_secret

bireme plugin new --language c --world filter auth > steps
cd auth
bireme plugin test
eval "$(sed -n '/^  bireme image import/,/^  kubectl rollout/p' ../steps)"
port=$(kubectl get deployment auth -o 'jsonpath={.spec.template.spec.containers[0].ports[0].containerPort}')
kubectl annotate ingress web ingress.bireme.dev/filters=auth
eventually '^401$' get --output /dev/null --write-out '%{http_code}' localhost
eventually '^hello$' get "${valid[@]}" localhost
check_direct_call

key_secret
account=(--as system:serviceaccount:default:default)
refused Forbidden key_secret "${account[@]}"
refused Forbidden kubectl get --raw /bireme/filter-key "${account[@]}"

refused 'is an HTTP filter, which only the Ingress proxy may call' docker run --rm auth:v1

# The check before an upgrade names the pods that answer anybody, as this web server does.
kubectl create ingress open --rule 'open/*=web:80' --annotation ingress.bireme.dev/filters=web
upgrade_check > findings
has '^problem  pod default/web of an HTTP filter accepts callers' cat findings
is 1 grep -c 'HTTP filter' findings

# A rotation replaces the key and the Deployment's pod, and names the pod that it cannot replace.
seed() { kubectl get --raw /bireme/filter-key | grep -o '^{"seed":[^]]*'; }
rotate() { bireme certs rotate --data-dir "$DATA" --kubeconfig "$KUBECONFIG" "$@"; }
old=$(kubectl get pods -l app=auth -o name) old_seed=$(seed)
while [ ! -e stop ]; do get "${valid[@]}" localhost; sleep 0.05; done > responses 2>&1 &
trap 'touch stop' EXIT
rotate
is "$old_seed" seed
refused 'still accept the old key: default/web; replace them' rotate --finish
new_seed=$(seed)
[ "$new_seed" != "$old_seed" ]
refused NotFound key_secret
kubectl wait --for delete "$old" --timeout 3m
kubectl delete ingress open
has 'the rotation is finished' rotate --finish
is "$new_seed" seed
touch stop && wait
is hello sort -u responses

# A dense pod has the same protection.
old=$(kubectl get pods -l app=auth -o name)
kubectl patch deployment auth --patch 'spec: {template: {spec: {runtimeClassName: wasm-dense}}}'
kubectl wait --for delete "$old" --timeout 3m
eventually '^hello$' get "${valid[@]}" localhost
check_direct_call
