# An application with a router as a sidecar. Its connections to 127.0.0.1:6379 survive the loss of any node.
#
# It is written for the release `rivermark` in the same namespace, without TLS between nodes. The router holds the cluster secret,
# with which it can read and change everything. The nodes admit it only if `networkPolicy.routersFrom` selects this pod.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: worker
spec:
  replicas: 2
  selector:
    matchLabels: {app: worker}
  template:
    metadata:
      labels: {app: worker, rivermark/router: "true"}
    spec:
      # The variables of a Service named rivermark would look like settings.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        fsGroup: 10001
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: worker
          image: registry.example.com/worker
          env:
            - name: REDIS_PASSWORD
              valueFrom:
                secretKeyRef: {name: rivermark, key: password}
            - {name: REDIS_URL, value: "redis://:$(REDIS_PASSWORD)@127.0.0.1:6379"}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
      # With this restart policy, the router starts before the application, and stops after it.
      initContainers:
        - name: router
          image: registry.example.com/rivermark
          restartPolicy: Always
          args: [server, --role, router, --bind, 127.0.0.1]
          env:
            - name: RIVERMARK_NODE_ID_FROM_IP
              valueFrom:
                fieldRef: {fieldPath: status.podIP}
            # A data directory belongs to one id.
            - {name: RIVERMARK_DATA_DIR, value: /data/$(RIVERMARK_NODE_ID_FROM_IP)}
            # The nodes' own settings, which include their addresses.
            - {name: RIVERMARK_CONFIG, value: /config/rivermark.toml}
            - {name: RIVERMARK_PORT, value: "6379"}
            - {name: RIVERMARK_TLS_PORT, value: "0"}
            - {name: RIVERMARK_RPC_ADDRESS, value: "127.0.0.1:16379"}
            - {name: RIVERMARK_HTTP_ADDRESS, value: "127.0.0.1:8379"}
            - {name: RIVERMARK_CLUSTER_SECRET_FILE, value: /secret/cluster-secret}
            - {name: RIVERMARK_REQUIREPASS_FILE, value: /secret/password}
            - {name: RIVERMARK_REQUIREPASS_SECOND_FILE, value: /secret/second-password}
          startupProbe:
            exec: {command: [/rivermark, health, --serving]}
            periodSeconds: 1
            timeoutSeconds: 5
            failureThreshold: 600
          resources:
            requests: {cpu: 50m, memory: 64Mi}
            limits: {memory: 512Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: router-data, mountPath: /data}
            - {name: router-config, mountPath: /config, readOnly: true}
            - {name: router-secret, mountPath: /secret, readOnly: true}
      volumes:
        - {name: router-data, emptyDir: {}}
        - {name: router-config, configMap: {name: rivermark}}
        - {name: router-secret, secret: {secretName: rivermark, defaultMode: 288}}
