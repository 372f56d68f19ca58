# Each program prints "written" when it has reached its peak.
apiVersion: v1
kind: Namespace
metadata: {name: shop}
---
apiVersion: v1
kind: Namespace
metadata: {name: ci}
---
apiVersion: v1
kind: LimitRange
metadata: {namespace: ci, name: defaults}
spec:
  limits: [{type: Container, default: {ephemeral-storage: 60Mi}, max: {ephemeral-storage: 1Gi}}]
---
# Two downloads that prefer the same node, which has room for one.
apiVersion: apps/v1
kind: Deployment
metadata: {namespace: shop, name: models}
spec:
  selector: {matchLabels: {app: models}}
  template:
    metadata: {labels: {app: models}}
    spec:
      terminationGracePeriodSeconds: 1
      nodeSelector: {pool: workers}
      affinity:
        nodeAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - {weight: 100, preference: {matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [a]}]}}
      containers:
        - name: main
          image: images.test/apps:1
          command: [sh, -ec]
          args:
            - |
              PATH=/usr/bin:$PATH
              mkdir /tmp/www; truncate -s 3300M /tmp/www/file; httpd -p 127.0.0.1:8080 -h /tmp/www
              sleep 15
              aria2c --quiet --async-dns=false --file-allocation=falloc --max-download-limit=100K --dir /data http://127.0.0.1:8080/file &
              until [ -s /data/file ]; do sleep 1; done
              echo written; wait $!
---
# The second is into an emptyDir.
apiVersion: apps/v1
kind: Deployment
metadata: {namespace: shop, name: maps}
spec:
  selector: {matchLabels: {app: maps}}
  template:
    metadata: {labels: {app: maps}}
    spec:
      terminationGracePeriodSeconds: 1
      nodeSelector: {pool: workers}
      affinity:
        nodeAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - {weight: 100, preference: {matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [a]}]}}
      volumes: [{name: data, emptyDir: {}}]
      containers:
        - name: main
          image: images.test/apps:1
          volumeMounts: [{name: data, mountPath: /data}]
          command: [sh, -ec]
          args:
            - |
              PATH=/usr/bin:$PATH
              mkdir /tmp/www; truncate -s 3300M /tmp/www/file; httpd -p 127.0.0.1:8080 -h /tmp/www
              sleep 15
              aria2c --quiet --async-dns=false --file-allocation=falloc --max-download-limit=100K --dir /data http://127.0.0.1:8080/file &
              until [ -s /data/file ]; do sleep 1; done
              echo written; wait $!
---
# PostgreSQL outgrows its emptyDir's sizeLimit.
apiVersion: apps/v1
kind: StatefulSet
metadata: {namespace: shop, name: postgres}
spec:
  selector: {matchLabels: {app: postgres}}
  template:
    metadata: {labels: {app: postgres}}
    spec:
      terminationGracePeriodSeconds: 1
      nodeSelector: {pool: workers}
      affinity:
        nodeAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - {weight: 100, preference: {matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [b]}]}}
      securityContext: {runAsUser: 33}
      volumes: [{name: data, emptyDir: {sizeLimit: 64Mi}}]
      containers:
        - name: main
          image: images.test/apps:1
          volumeMounts: [{name: data, mountPath: /data}]
          command: [sh, -ec]
          args:
            - |
              PATH=/usr/bin:$PATH
              PATH=$(echo /usr/lib/postgresql/*/bin):$PATH
              initdb --no-sync --auth trust --wal-segsize 1 /data/db
              postgres -D /data/db -k /data -c listen_addresses= -c jit=off &
              until pgbench -h /data --initialize --scale 3 postgres; do sleep 1; done
              echo written; wait $!
---
# SQLite has no limit, so that of its sidecar is the pod's.
apiVersion: apps/v1
kind: Deployment
metadata: {namespace: shop, name: search}
spec:
  selector: {matchLabels: {app: search}}
  template:
    metadata: {labels: {app: search}}
    spec:
      terminationGracePeriodSeconds: 1
      nodeSelector: {pool: workers}
      affinity:
        nodeAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - {weight: 100, preference: {matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [b]}]}}
      initContainers:
        - {name: httpd, image: "images.test/apps:1", restartPolicy: Always, command: [httpd, -f], resources: {limits: {ephemeral-storage: 64Mi}}}
      containers:
        - name: main
          image: images.test/apps:1
          command: [sh, -ec]
          args:
            - |
              PATH=/usr/bin:$PATH
              sqlite3 /index.db 'create table terms as select zeroblob(1 << 20) from generate_series(1, 90)'
              echo written; sleep 86400
---
# tar exceeds the LimitRange's default limit, for long enough that the kubelet sees it.
apiVersion: batch/v1
kind: CronJob
metadata: {namespace: ci, name: build}
spec:
  schedule: "* * * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 0
      template:
        metadata: {labels: {app: build}}
        spec:
          terminationGracePeriodSeconds: 1
          nodeSelector: {pool: workers}
          affinity:
            nodeAffinity:
              preferredDuringSchedulingIgnoredDuringExecution:
                - {weight: 100, preference: {matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [b]}]}}
          restartPolicy: Never
          containers:
            - name: main
              image: images.test/apps:1
              command: [sh, -ec]
              args:
                - |
                  PATH=/usr/bin:$PATH
                  for i in 1 2 3 4 5 6 7 8; do mkdir /$i; /usr/bin/tar -c -C /usr lib/postgresql | /usr/bin/tar -x -C /$i; done
                  echo written; sleep 45
