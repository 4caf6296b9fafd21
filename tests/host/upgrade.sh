# Installs the previous release, starts pods and a container, and upgrades while they run.
configure
dpkg --force-confold --install old.deb >/dev/null
eventually Ready kubectl get nodes
import_box

pod web '' 'ports: [{containerPort: 80}]'
pod client
kubectl apply -f - >/dev/null <<END
{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {type: NodePort, selector: {app: web}, ports: [{port: 80, nodePort: 30080}]}}
END
docker run -d --name published --restart always -p 8080:80 box serve published >/dev/null
ready pod/web pod/client

# The previous release adds its own exceptions to Docker's rules.
systemctl start docker
systemctl restart bireme
has DOCKER-USER.*ACCEPT iptables -S

processes=$(pgrep -f 'serve (web|client|published)$')
dpkg --force-confold --install new.deb >/dev/null
is active systemctl is-active bireme
eventually "bireme.$(dpkg-query -Wf '${Version}' bireme)" value node/guest .status.nodeInfo.kubeletVersion
is "$processes" pgrep -f 'serve (web|client|published)$'
is 0 value pod/web '.status.containerStatuses[0].restartCount'
is works kubectl exec web -- echo works
is published get 127.0.0.1:8080
check_pod_network
exits 1 grep ACCEPT <(iptables -S DOCKER-USER)
