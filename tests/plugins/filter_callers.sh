# A filter answers the Ingress proxy, and refuses callers that lack the proxy's key.
kubectl() { "$KUBECTL" "$@"; }
signature=$(printf ann.4102444800 | openssl dgst -sha256 -hmac change-me -r | cut -d ' ' -f 1)
valid=(--header "authorization: Bearer ann.4102444800.$signature" --max-time 100)
key_secret() { kubectl get secret bireme-filter-key --namespace kube-system "$@"; }

# Sends a message of version 1 to the filter's pod, which must not answer with a request for the backend.
check_direct_call() {
    local address
    address=$(kubectl get pods -l app=auth -o 'jsonpath={.items[0].status.podIP}')
    get "${valid[@]}" --include --http2-prior-knowledge --request POST \
        --header 'bireme-filter-v1: request GET http://localhost/' "$address:$port" > direct
    is '' sed -n '/^bireme-filter-v1: request/p' direct
    has '^(HTTP/2|bireme-filter-v1: response) 4' cat direct
}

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

# The key is replaced as the manual says. The new pod is a dense one.
old=$(kubectl get pods -l app=auth -o name)
kubectl delete secret bireme-filter-key --namespace kube-system
kubectl patch deployment auth --patch 'spec: {template: {spec: {runtimeClassName: wasm-dense}}}'
kubectl wait --for delete "$old" --timeout 3m
eventually '^hello$' get "${valid[@]}" localhost
check_direct_call
