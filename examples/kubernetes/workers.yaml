# Workers, which never vote and have no volume. Scale them to any number, also to 0.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: weir-worker
  labels: {app.kubernetes.io/name: weir}
spec:
  replicas: 2
  selector:
    matchLabels: {app.kubernetes.io/name: weir, app.kubernetes.io/component: worker}
  template:
    metadata:
      labels: {app.kubernetes.io/name: weir, app.kubernetes.io/component: worker}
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
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: weir
          image: registry.example/weir:0.14.0
          args:
            - start
            - --id=$(POD_NAME)
            - --ephemeral
            - --join=weir:7411
            - --advertise=$(POD_IP)
            - --file=/etc/weir/weir.yaml
            - --role=fields,failed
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
            - {name: pipeline, mountPath: /etc/weir, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - {name: pipeline, configMap: {name: weir-pipeline}}
        - {name: tmp, emptyDir: {}}
