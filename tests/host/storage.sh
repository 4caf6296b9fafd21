# NFS volumes, with a server on this machine.
trap 'iptables -D INPUT -i lo -p tcp --dport 2049 -j DROP 2>/dev/null || true; kubectl delete pod nfs-claim nfs-inline nfs-missing unaffected \
    --ignore-not-found >/dev/null; kubectl delete pvc/nfs pv/nfs --ignore-not-found >/dev/null; systemctl stop nfs-server' EXIT
mkdir -p /srv/volumes && rm -f /srv/volumes/*
systemctl start nfs-server
exportfs -o rw,no_root_squash,no_subtree_check 127.0.0.1:/srv/volumes
kubectl apply -f - >/dev/null <<END
{apiVersion: v1, kind: PersistentVolume, metadata: {name: nfs}, spec: {accessModes: [ReadWriteMany], capacity: {storage: 1Gi},
  mountOptions: [nfsvers=4.1, noexec, bg], nfs: {server: 127.0.0.1, path: /srv/volumes}}}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: nfs}, spec: {accessModes: [ReadWriteMany], storageClassName: "",
  resources: {requests: {storage: 1Gi}}}}
END
user() { pod "$1" "volumes: [{name: v, $2}]" 'volumeMounts: [{name: v, mountPath: /data}]'; }
user nfs-claim 'persistentVolumeClaim: {claimName: nfs}'
user nfs-inline 'nfs: {server: 127.0.0.1, path: /srv/volumes, readOnly: true}'
user nfs-missing 'nfs: {server: 127.0.0.1, path: /srv/missing}'
ready pod/nfs-claim pod/nfs-inline

has 'noexec.*vers=4\.1' kubectl exec nfs-claim -- sh -c 'echo shared >/data/file; grep " /data " /proc/self/mountinfo'
is shared cat /srv/volumes/file
is shared kubectl exec nfs-inline -- cat /data/file
refused 'Read-only file system' kubectl exec nfs-inline -- touch /data/other
eventually 'mount 127.0.0.1:/srv/missing: mount.nfs failed' events FailedMount
is Pending value pod/nfs-missing .status.phase

# While the server does not answer, other pods start and end, and the node has metrics.
iptables -I INPUT -i lo -p tcp --dport 2049 -j DROP
kubectl delete pod nfs-inline --wait=false >/dev/null
pod unaffected
ready pod/unaffected
eventually '"name": *"unaffected"' kubectl get --raw /api/v1/nodes/guest/proxy/stats/summary
kubectl delete pod unaffected --timeout 2m >/dev/null
iptables -D INPUT -i lo -p tcp --dport 2049 -j DROP

kubectl delete pod nfs-claim nfs-inline nfs-missing --ignore-not-found --timeout 5m >/dev/null
exits 1 grep -E ' nfs4? ' /proc/mounts
is shared cat /srv/volumes/file
