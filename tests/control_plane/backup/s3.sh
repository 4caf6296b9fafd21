#!/bin/bash
# Tests backups against SeaweedFS, a real S3 server: `cargo xtask test-s3` installs it and runs this script.
# Usage: s3.sh BIREME WEED [COMMAND...]. The command is another test of the same server, with S3_ENDPOINT and S3_CA_FILE.
# Everything runs on loopback in a network namespace of its own, which needs root.
set -eu
[ -n "${IN_NAMESPACE:-}" ] || IN_NAMESPACE=1 exec unshare --net bash "$0" "$@"
ip link set lo up
unset HTTP_PROXY HTTPS_PROXY ALL_PROXY http_proxy https_proxy all_proxy
bireme=$(realpath "$1") weed=$(realpath "$2") manual=$(realpath "$(dirname "$0")/../../../docs/operations/backup.md")
tools=${weed%/seaweedfs/*} directory=$PWD work=$(mktemp -d)
cd "$work"

clean_up() {
    [ $? = 0 ] || tail -n 20 ./*.log
    kill -KILL $(jobs -p) 2>/dev/null || true
    wait 2>/dev/null
    for data in data restored volumes rebuilt; do [ ! -d $data ] || "$bireme" down --data-dir $data 2>/dev/null; done
    rm -rf "$work"
}
trap clean_up EXIT

wait_until() {
    local end=$((SECONDS + 180))
    until eval "$1" >/dev/null 2>&1; do
        [ $SECONDS -lt $end ] || { echo "not within three minutes: $1"; exit 1; }
        sleep 0.5
    done
}
s3() {
    curl --silent --fail --aws-sigv4 aws:amz:us-east-1:s3 --user key:secret \
        --header 'x-amz-content-sha256: UNSIGNED-PAYLOAD' "${@:2}" "$endpoint/$1"
}
own_backups() { s3 'backups?list-type=2' | grep -o "prod/bireme-$instance-[0-9TZ]*\.bak"; }
set_secret() { printf '[default]\naws_access_key_id = key\naws_secret_access_key = %s\n' "$1" > credentials; }

# The server has a certificate of a private CA, and a bucket with a backup of another machine.
endpoint=https://127.0.0.1:8333
new_key=(req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes)
openssl "${new_key[@]}" -subj /CN=ca -keyout ca.key -out ca.crt 2>openssl.log
openssl "${new_key[@]}" -subj /CN=s3 -keyout s3.key -out s3.crt -CA ca.crt -CAkey ca.key \
    -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE 2>openssl.log
export CURL_CA_BUNDLE=$work/ca.crt
echo '{"identities": [{"name": "test", "credentials": [{"accessKey": "key", "secretKey": "secret"}],
    "actions": ["Admin", "Read", "Write", "List"]}]}' > s3.json
mkdir weed
"$weed" server -dir=weed -ip=127.0.0.1 -master.telemetry=false -master.volumeSizeLimitMB=16 -volume.max=32 \
    -volume.minFreeSpace=16MiB -s3 -s3.config=s3.json -s3.cert.file=s3.crt -s3.key.file=s3.key >weed.log 2>&1 &
wait_until 's3 backups -X PUT'
foreign=backups/prod/bireme-aaaaaa-20200101T000000Z.bak
wait_until "s3 $foreign -X PUT --data-binary other"

echo 'correct horse battery' > passphrase
set_secret wrong
cat > up.yaml <<END
apiVersion: bireme.dev/v1alpha1
kind: UpConfiguration
backup:
  interval: 3s
  retention: 2
  passphraseFile: passphrase
  s3: {endpoint: "$endpoint", bucket: backups, prefix: prod/, credentialsFile: credentials, caFile: ca.crt}
END
"$bireme" server --cluster-init --listen 127.0.0.1:6443 --data-dir data --config up.yaml 2>up.log &
server=$!

# Wrong credentials are reported without the signature, and new ones are used without a restart.
wait_until 'grep "cannot list s3://backups/prod/: status 403" up.log'
if grep X-Amz up.log; then exit 1; fi
instance=$(ls data/backups | head -n 1 | cut -d- -f2)
set_secret secret

# Retention keeps two backups of this machine, and that of the other one.
wait_until '[ $(grep -c "backup s3://" up.log) -ge 4 ] && [ $(own_backups | wc -l) = 2 ]'
[ "$(s3 $foreign)" = other ]
kill $server
wait $server

# The manual's command downloads a backup that restores the cluster's keys.
download=$(sed -n '/^curl /,/[^\\]$/p' "$manual" |
    sed "s|https://s3.example.com|$endpoint|; s|prod/bireme-.*\.bak|$(own_backups | tail -n 1)|")
AWS_ACCESS_KEY_ID=key AWS_SECRET_ACCESS_KEY=secret bash -c "$download" 2>curl.log
"$bireme" restore cluster.bak --passphrase-file passphrase --data-dir restored
cmp data/server/pki/server-ca.key restored/server/pki/server-ca.key

# Credentials also come from the environment.
sed -i 's/credentialsFile: credentials, //' up.yaml
AWS_ACCESS_KEY_ID=key AWS_SECRET_ACCESS_KEY=secret \
    "$bireme" server --listen 127.0.0.1:6443 --data-dir restored --config up.yaml 2>restored.log &
server=$!
wait_until 'grep "backup s3://" restored.log'
kill $server
wait $server

# A backup with volumes makes a repository in the bucket, which restic accepts and which restores the cluster.
export AWS_ACCESS_KEY_ID=key AWS_SECRET_ACCESS_KEY=secret SSL_CERT_FILE=$work/ca.crt KUBECONFIG=$work/volumes/kubeconfig
export DOCKER_HOST=unix://$work/docker.sock
repository=s3:$endpoint/backups/some/volumes
printf 'apiVersion: bireme.dev/v1alpha1\nkind: UpConfiguration\ndocker: {socket: %s}\n' "$work/docker.sock" > docker.yaml
"$bireme" up --listen 127.0.0.1:6443 --node-name node --data-dir volumes --config docker.yaml 2>volumes.log &
server=$!
wait_until 'grep "ready in" volumes.log'
"$tools/docker-clients/bin/docker" volume create files
files=volumes/node/docker/volumes/files/_data
for round in 1 2; do
    head -c 5000000 /dev/urandom | split --bytes 3000000 - $files/part-
    "$bireme" backup "$repository" --volumes --passphrase-file passphrase --keep 1
done
"$tools/restic/bin/restic" --repo "$repository" --password-file passphrase --no-cache check --read-data
cp -a $files expected
rm $files/*
"$bireme" volume restore "$repository" -A --passphrase-file passphrase
diff -r expected $files
kill $server
wait $server
"$bireme" restore "$repository" --passphrase-file passphrase --data-dir rebuilt
cmp volumes/server/pki/server-ca.key rebuilt/server/pki/server-ca.key
unset SSL_CERT_FILE
echo 'S3 backups work'

# Last, because a new server delays writes for longer than a client may wait.
(cd "$directory" && S3_ENDPOINT=$endpoint S3_CA_FILE=$work/ca.crt "${@:3}")
