apiVersion: v1
kind: Namespace
metadata: {name: site}
---
apiVersion: v1
kind: Namespace
metadata: {name: capped}
---
apiVersion: v1
kind: ResourceQuota
metadata: {namespace: capped, name: storage}
spec: {hard: {requests.ephemeral-storage: 10Mi}}
---
# Its second version has a smaller cache.
apiVersion: apps/v1
kind: Deployment
metadata: {namespace: site, name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 1
      nodeSelector: {pool: workers}
      affinity:
        nodeAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - {weight: 100, preference: {matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [b]}]}}
      containers:
        - name: main
          image: images.test/apps:1
          env: [{name: CACHE, value: 40M}]
          command: [sh, -ec]
          args:
            - |
              PATH=/usr/bin:$PATH
              fallocate -l $CACHE /cache
              echo written; httpd -f
---
# It grows without end, and its quota has no room for a request.
apiVersion: apps/v1
kind: Deployment
metadata: {namespace: capped, name: journal}
spec:
  selector: {matchLabels: {app: journal}}
  template:
    metadata: {labels: {app: journal}}
    spec:
      terminationGracePeriodSeconds: 1
      nodeSelector: {pool: workers}
      affinity:
        nodeAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - {weight: 100, preference: {matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [b]}]}}
      containers:
        - name: main
          image: images.test/apps:1
          command: [sh, -ec]
          args:
            - |
              PATH=/usr/bin:$PATH
              {
                echo 'pragma synchronous = off; create table entries(body);'
                while sleep 1; do echo 'insert into entries values (zeroblob(300000));'; done
              } | sqlite3 -bail /journal.db
