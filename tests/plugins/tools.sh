# The tools of a plugin's author agree with a cluster, whose registry has the WIT packages.
kubectl() { "$KUBECTL" "$@"; }

for module in opa:OPA proxy:proxy-wasm; do
    refused "is not a plugin: it is .*${module#*:}" bireme plugin push "$MODULES/${module%:*}.wasm" 127.0.0.1:5000/other:v1
done
refused 'it has no world for plugins' bireme plugin push "$SCENARIOS/../../samples/fixtures/hello-cli.wasm" 127.0.0.1:5000/other:v1

# A plugin without a template, which refuses every object with its specification.
mkdir -p echo/{wit/deps,cases} && cd echo
bireme wasm inspect 127.0.0.1:5000/bireme/admission:1.2.0
layer=$(get 127.0.0.1:5000/v2/bireme/admission/manifests/1.2.0 | grep -o 'sha256:[0-9a-f]*' | tail -n 1)
get --output wit/deps/admission.wasm "127.0.0.1:5000/v2/bireme/admission/blobs/$layer"
bireme plugin wit ../wit.tar
tar -xOf ../wit.tar "blobs/${layer/://}" | cmp - wit/deps/admission.wasm
echo 'package example:echo; world echo { include bireme:admission/admission@1.2.0; }' > wit/world.wit
echo -Ibuild > compile_flags.txt
cat > main.c <<'END'
#include <stdlib.h>
#include "echo.h"

void exports_echo_review(echo_request_t *request, echo_own_object_t *object, echo_own_object_t *old, echo_list_effect_t *effects) {
    echo_string_t pointer;
    echo_string_set(&pointer, "/spec");
    *effects = (echo_list_effect_t){calloc(1, sizeof(echo_effect_t)), 1};
    effects->ptr->tag = BIREME_ADMISSION_TYPES_EFFECT_REFUSE;
    bireme_admission_objects_method_object_json(bireme_admission_objects_borrow_object(*object), &pointer, &effects->ptr->val.refuse);
    bireme_admission_objects_object_drop_own(*object);
}
END
cat > plugin.yaml <<'END'
{apiVersion: bireme.dev/v1, kind: Plugin, metadata: {name: echo}, spec: {artifact: '127.0.0.1:5000/echo:v1', timeoutMilliseconds: 30000,
  admission: {matchConstraints: {resourceRules: [{apiGroups: ['*'], apiVersions: [v1], resources: [pods, deployments, persistentvolumeclaims], operations: [CREATE]}]}}}}
END
bireme dev > log 2>&1 &
trap 'kill $!' EXIT
eventually 'plugin/echo, .*Ready=True' cat log
eventually '^[0-9a-f]{12}$' kubectl get plugin echo -o jsonpath='{.status.version}'
if grep 'pull a tag again' log; then exit 1; fi

specification() { { "$@" 2>&1 || true; } | grep -o '{.*}' | tr -d '\\' | sed 's/kube-api-access-...../token/g'; }
containers='containers: [{name: a, image: a, resources: {limits: {cpu: 1000m}}}]'
while read -r object; do
    printf 'object: %s\nwant: {}\n' "$object" > cases/one.yaml
    expected=$(specification kubectl create --dry-run=server -f - <<< "$object")
    is "$expected" specification bireme plugin test
done <<END
{apiVersion: v1, kind: Pod, metadata: {name: a}, spec: {$containers}}
{apiVersion: apps/v1, kind: Deployment, metadata: {name: a}, spec: {selector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: b}}, spec: {$containers}}}}
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: a}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1024Mi}}}}
END

# The loop replaces the plugin, and a test never uses an earlier build.
sed -i 's|"/spec"|"/kind"|' main.c
eventually '"Pod"' sh -c "$KUBECTL run a --image a --dry-run=server 2>&1 || true"
echo 'this is not C' >> main.c
refused 'clang failed' bireme plugin test
