# Usage: docker-py.sh BIREME TOOLS [PYTEST OPTION...]
#
# Runs the integration tests of Docker's Python SDK that docker-py.txt and docker-py-services.txt list. Others need
# the Internet. Everything runs in a network namespace without a route out, in which a local registry stands in for
# Docker Hub.
set -euo pipefail
here=$(realpath "$(dirname "$0")") bireme=$(realpath "$1") tools=$(realpath "$2")
suite=$tools/docker-py

if [ ! -d "$suite/tests" ]; then
    rm -rf "$suite"
    pip=(python3 -m pip --quiet --disable-pip-version-check)
    "${pip[@]}" install --root-user-action ignore --target "$suite/packages" docker==7.2.0 pytest pytest-timeout paramiko
    # Later source packages have no tests.
    "${pip[@]}" download --no-deps --no-binary docker --dest "$suite" docker==7.0.0
    tar --extract --file "$suite"/docker-7.0.0.tar.gz --directory "$suite" --strip-components=1 docker-7.0.0/tests
fi
[ -n "${ISOLATED:-}" ] || ISOLATED=1 exec unshare --net bash "$0" "$@"

ip link set lo up
ip link add eth0 type veth peer name eth1
cd "$(mktemp -d)"
trap 'kill $(jobs -p); wait; rm -rf "$PWD"' EXIT
export PATH=$tools/docker-clients/bin:$PATH DOCKER_CONFIG=$PWD/config DOCKER_HOST=unix://$PWD/docker.sock
. "$here/prelude.sh"

echo "{version: 0.1, storage: {filesystem: {rootdirectory: $PWD/hub}}, http: {addr: '127.0.0.1:5000'}}" > registry.yaml
"$tools/docker-registry/docker-registry" serve registry.yaml > registry.log 2>&1 &
cat > up.yaml <<END
apiVersion: bireme.dev/v1alpha1
kind: UpConfiguration
docker: {socket: $PWD/docker.sock}
registries: {docker.io: {mirrors: ["http://127.0.0.1:5000"]}}
END
"$bireme" up --ephemeral --config up.yaml --kubeconfig kubeconfig > up.log 2>&1 &
eventually 'ready in' cat up.log

import_box
mkdir -p root/{root,home,mnt,var/opt}
echo 'postgres:x:70:70::/:/bin/sh' >> root/etc/passwd
for image in 'alpine:3.10 ["/bin/sh"]' 'alpine:latest ["/bin/sh"]' 'busybox:latest ["sh"]' 'hello-world:latest ["echo","Hello"]'; do
    name=127.0.0.1:5000/library/${image% *}
    tar -C root -c . | docker import --change 'ENV PATH=/bin' --change "CMD ${image#* }" - "$name"
    docker push --quiet "$name"
done
docker image prune --all --force

(cd "$suite" && PYTHONPATH=packages DOCKER_TEST_API_VERSION=1.41 \
    python3 -m pytest -p no:cacheprovider --tb=short --timeout 150 "${@:3}" $(grep -hv '^#' "$here"/docker-py{,-services}.txt))
