# Installs the package, and starts the pods and the container that the other scenarios use.
configure
dpkg --force-confold --install "${first_package:-new.deb}" >/dev/null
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
