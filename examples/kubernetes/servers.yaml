# Three servers, which vote and have volumes. They serve all roles, so the pipeline runs without a worker too.
apiVersion: v1
kind: Service
metadata:
  name: weir
  labels: {app.kubernetes.io/name: weir}
spec:
  # The DNS name weir resolves to the address of each server, ready or not.
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: weir, app.kubernetes.io/component: server}
  ports:
    - {name: cluster, port: 7411, protocol: UDP}
    - {name: http, port: 8080}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: weir
  labels: {app.kubernetes.io/name: weir}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: weir, app.kubernetes.io/component: server}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: weir
  labels: {app.kubernetes.io/name: weir}
spec:
  serviceName: weir
  # --expect must be more than half of this number at the first start.
  replicas: 3
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: weir, app.kubernetes.io/component: server}
  template:
    metadata:
      labels: {app.kubernetes.io/name: weir, app.kubernetes.io/component: server}
    spec:
      automountServiceAccountToken: false
      # weir reads flags from variables that begin with WEIR_, as would those of a Service named weir-something.
      enableServiceLinks: false
      # A node waits up to 10 minutes for records that cannot be read again.
      terminationGracePeriodSeconds: 720
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: weir, app.kubernetes.io/component: server}
      containers:
        - name: weir
          image: registry.example/weir:0.14.0
          args:
            - start
            - --id=$(POD_NAME)
            - --expect=3
            - --data-dir=/var/lib/weir/data
            - --join=weir:7411
            - --advertise=$(POD_IP)
            - --file=/etc/weir/weir.yaml
            - --role=fields,failed,store,print
            - --http=:8080
            - --http-insecure
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - name: WEIR_SECRET
              valueFrom: {secretKeyRef: {name: weir-secret, key: secret}}
          ports:
            - {name: cluster, containerPort: 7411, protocol: UDP}
            - {name: http, containerPort: 8080}
          # A restarted server is ready when it has its vote back, so a rollout can then stop the next one.
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 3
          livenessProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          resources:
            requests: {cpu: 250m, memory: 256Mi}
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/weir}
            - {name: pipeline, mountPath: /etc/weir, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - {name: pipeline, configMap: {name: weir-pipeline}}
        - {name: tmp, emptyDir: {}}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
