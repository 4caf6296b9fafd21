# The edit-run loop, for a Wasm server and for a Dockerfile.
kubectl() { "$KUBECTL" "$@"; }
trap 'kill $(jobs -p)' EXIT

bireme wasm new --language c --kind http hello
bireme dev hello > hello.log 2>&1 &
eventually '^deployed' cat hello.log
address=$(kubectl get service hello -o 'jsonpath={.spec.clusterIP}')
eventually '^Hello' get "$address"

cp hello/main.c intact.c
echo 'this is not C' >> hello/main.c
eventually '^not deployed' cat hello.log
has 'main.c.*error' cat hello.log
has '^Hello' get "$address"
sed 's/Hello/Goodbye/' intact.c > hello/main.c
eventually '^Goodbye' get "$address"

import_box
mkdir clock
printf 'FROM box\nCOPY message /\nCMD ["cat", "/message"]\n' > clock/Dockerfile
echo first > clock/message
kubectl create job clock --image clock --dry-run=client -o yaml > job.yaml
refused 'has no plugin.yaml or deployment.yaml' bireme dev clock
bireme dev clock -f job.yaml > clock.log 2>&1 &
eventually '^\[pod/clock-.*/clock\] first$' cat clock.log
echo second > clock/message
eventually '^\[pod/clock-.*/clock\] second$' cat clock.log
