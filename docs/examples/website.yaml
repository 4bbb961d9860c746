# A web server with a persistent volume. The Service has no NodePort, so only an Ingress exposes it.
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: website}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 1Gi}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: website}
spec:
  selector: {matchLabels: {app: website}}
  template:
    metadata: {labels: {app: website}}
    spec:
      initContainers:
        - name: first-page
          image: nginx
          command: [sh, -c, "[ -e /pages/index.html ] || echo Hello from the volume > /pages/index.html"]
          volumeMounts: [{name: pages, mountPath: /pages}]
      containers:
        - name: nginx
          image: nginx
          readinessProbe: {tcpSocket: {port: 80}}
          # During an update, the pod keeps serving until every node has stopped sending requests to it.
          lifecycle: {preStop: {sleep: {seconds: 5}}}
          volumeMounts: [{name: pages, mountPath: /usr/share/nginx/html}]
      volumes:
        - {name: pages, persistentVolumeClaim: {claimName: website}}
---
apiVersion: v1
kind: Service
metadata: {name: website}
spec:
  selector: {app: website}
  ports: [{port: 80}]
