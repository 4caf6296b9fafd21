# Installs the previous release, starts pods and a container, and upgrades while they run.
configure
dpkg --force-confold --install old.deb >/dev/null
eventually Ready kubectl get nodes
import_box

# The pods need a controller, because a graceful shutdown of the machine ends them for good.
for name in web client; do
    kubectl apply -f - >/dev/null <<END
{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: $name}, spec: {selector: {matchLabels: {app: $name}},
  template: {metadata: {labels: {app: $name}}, spec: {terminationGracePeriodSeconds: 1,
    containers: [{name: main, image: box, imagePullPolicy: Never, command: [serve, $name]}]}}}}
END
done
kubectl apply -f - >/dev/null <<END
{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {type: NodePort, selector: {app: web}, ports: [{port: 80, nodePort: 30080}]}}
END
docker run -d --name published --restart always -p 8080:80 box serve published >/dev/null
eventually . kubectl get pod/web-0 pod/client-0
ready pod/web-0 pod/client-0

# The previous release adds its own exceptions to Docker's rules.
systemctl start docker
iptables -P FORWARD DROP
systemctl restart bireme
eventually DOCKER-USER.*ACCEPT iptables -S

processes=$(pgrep -f 'serve (web|client|published)$')
dpkg --force-confold --install new.deb >/dev/null
is active systemctl is-active bireme
eventually "bireme.$(dpkg-query -Wf '${Version}' bireme)" value node/guest .status.nodeInfo.kubeletVersion
is "$processes" pgrep -f 'serve (web|client|published)$'
is 0 value pod/web-0 '.status.containerStatuses[0].restartCount'
is works kubectl exec web-0 -- echo works
is published get 127.0.0.1:8080
check_pod_network
exits 1 grep ACCEPT <(iptables -S DOCKER-USER)
