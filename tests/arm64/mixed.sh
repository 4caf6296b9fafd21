# A cluster of this x86_64 machine and the arm64 guest. One Wasm image runs on both.
. "$here/../docker/prelude.sh"
export KUBECONFIG=$work/data/kubeconfig PATH=$TOOLS/kubectl-1.37:$(dirname "$X86_BINARY"):$PATH
PATIENCE=900
fixture=$PWD/samples/fixtures/storage-http.wasm
cd "$work"

clean_up() {
    if [ $? != 0 ]; then
        kubectl get nodes,pods,events -o wide || true
        guest run journalctl -u worker -n 30 --no-pager </dev/null
    fi
    kill "$server" && wait "$server" || true
    bireme down --data-dir data
}
bireme up --data-dir data --docker --listen 198.51.100.1:6443 --node-name x86 2>up.log &
server=$!
trap clean_up EXIT
eventually 'ready in' cat up.log
inside join "$(bireme token)" "$(date +%s)"
eventually 'arm +Ready' kubectl get nodes
is 'arm64 amd64' kubectl get nodes arm x86 -o 'jsonpath={.items[*].metadata.labels.kubernetes\.io/arch}'

bireme image import "$fixture" --name counter:1
kubectl apply -f - <<END
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: counter}
spec:
  selector: {matchLabels: {app: counter}}
  template:
    metadata: {labels: {app: counter}, annotations: {wasm.bireme.dev/key-value.main: default}}
    spec:
      containers: [{name: main, image: 'counter:1', ports: [{containerPort: 8080}]}]
END
of_pod() { kubectl get pods -l app=counter --field-selector "spec.nodeName=$1" -o "jsonpath={.items[0].status$2}"; }
for node in x86 arm; do
    eventually true of_pod $node '.containerStatuses[0].ready'
    eventually '^[0-9]+$' get "http://$(of_pod $node .podIP):8080/kv/increment/default/count"
done
is "$(of_pod x86 '.containerStatuses[0].imageID')" of_pod arm '.containerStatuses[0].imageID'

# A Linux image for x86_64 is refused by the arm64 node, with the reason.
mkdir context && cp /bin/busybox context/
printf 'FROM scratch\nCOPY busybox /\nENTRYPOINT ["/busybox", "true"]\n' > context/Dockerfile
bireme build --data-dir data --tag native:1 context
bireme image export --node x86 native:1 -o native.tar
bireme image import --node arm native.tar
kubectl run native --image native:1 --restart Never --overrides '{"spec": {"nodeName": "arm"}}'
eventually 'is for linux/amd64, but this node is linux/arm64' kubectl describe pod native
