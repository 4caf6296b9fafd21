# Usage: prepared.sh BIREME OPERATOR
#
# Compares setting a cluster up with starting it from a file. The cluster has the sample operator, which is the program
# OPERATOR, a PostgreSQL with a million rows, and a Python component. It needs root and `cargo xtask setup`.
set -euo pipefail
[ -n "${IN_NAMESPACE:-}" ] || IN_NAMESPACE=1 exec unshare --net bash "$0" "$@"
repository=$(realpath "$(dirname "$0")/../..") operator=$(realpath "$2")
tools=$repository/target/tools
. "$(dirname "$0")/docker-prelude.sh"
trap 'rm -rf "$PWD"' EXIT
ip link set lo up
export PATH=$tools/kubectl-1.37:$tools/componentize-py/bin:$PATH PYTHONPATH=$tools/componentize-py

# A pipeline gets finished images, so building them is not measured.
mkdir -p operator postgres/{bin,etc}
cp "$operator" operator/operator && strip operator/operator
ldd "$operator" | grep -o '/[^ ]*' | xargs cp --parents --dereference -t operator
printf 'FROM scratch\nCOPY . /\n' > operator/Dockerfile
cp "$tools/postgresql/files.tar" "$repository/tests/workloads/postgres_application/entrypoint.sh" /bin/busybox postgres/
cat > postgres/Dockerfile <<END
FROM scratch
ADD files.tar /
COPY --chmod=755 busybox entrypoint.sh /bin/
RUN ["/bin/busybox", "--install", "-s", "/bin"]
RUN printf 'root:x:0:0::/:/bin/sh\npostgres:x:999:999::/:/bin/sh\n' > /etc/passwd && printf 'root:x:0:\npostgres:x:999:\n' > /etc/group
ENV PATH=/$(tar -tf postgres/files.tar | sed -n 's,/postgres$,,p'):/bin
CMD ["entrypoint.sh", "postgres"]
END
{
    "$bireme" wasm new --language python --kind http hello
    "$bireme" wasm build hello
    "$bireme" ci --build operator:1=operator --build postgres:1=postgres -- "$bireme" image export operator:1 postgres:1 -o images.tar
} > build.log 2>&1 || fail "$(cat build.log)"

sed 's/image: .*/image: operator:1/' "$repository/samples/operator/operator.yaml" > operator.yaml
sed 's/postgres:test/postgres:1/; s/^\( *\)readinessProbe:/&\n\1  periodSeconds: 1/; /^kind: Job/,$d' \
    "$repository/tests/workloads/postgres_application/shop.yaml" | head -n -2 > database.yaml
query='kubectl exec db-0 -- psql -U postgres -Atc'
seed="$query 'CREATE TABLE orders AS SELECT n, md5(n::text) FROM generate_series(1, 1000000) n; CREATE INDEX ON orders (md5); CHECKPOINT'
    echo '{apiVersion: example.com/v1, kind: Fleet, metadata: {name: blue}, spec: {ships: 2}}' > fleet.yaml
    until kubectl apply -f fleet.yaml; do sleep 0.1; done; kubectl wait --for 'jsonpath={.status.ships}=2' fleet/blue"
check="[ \$($query 'SELECT count(*) FROM orders') = 1000000 ] && kubectl get fleet blue"
setup=(--image images.tar --image hello:v1=hello/hello.wasm -m operator.yaml -m database.yaml -m hello/deployment.yaml)

milliseconds "$bireme" ci "${setup[@]}" --save cluster -- bash -ec "$seed" > saving
for _ in $(seq "${ROUNDS:-3}"); do
    milliseconds "$bireme" ci "${setup[@]}" -- bash -ec "$seed; $check" >> fresh
    milliseconds "$bireme" ci --from cluster -- bash -ec "$check" >> prepared
done
cat output >&2

row() { printf '%-36s %8s\n' "$@"; }
row "set up and check (ms)" "$(median fresh)"
row "start from the file and check (ms)" "$(median prepared)"
row "set up and save (ms)" "$(cat saving)"
row "size of the file (MB)" "$(($(stat -c %s cluster) / 1000000))"
