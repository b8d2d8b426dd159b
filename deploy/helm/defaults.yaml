# A copy of values.yaml, from which templates/_values.tpl fills empty sections. A test keeps the two equal.
nodes: 3
shards: null
replication: 3
image: {repository: rivermark, tag: "", digest: "", pullPolicy: IfNotPresent}
imagePullSecrets: []
config: {}
auth:
  enabled: true
  password: ""
  secondPassword: ""
  existingSecret: ""
  clusterSecretKey: cluster-secret
  passwordKey: password
  secondPasswordKey: second-password
tls:
  enabled: false
  existingSecret: ""
  certManager: {issuerRef: {}, extraDnsNames: []}
  cluster: true
  clientCertificates: none
  allowPlaintext: false
persistence: {size: 20Gi, storageClass: "", annotations: {}}
resources: {requests: {cpu: 500m, memory: 2Gi}, limits: {memory: 2Gi}}
placement: {machines: required, zones: preferred, zoneLabel: topology.kubernetes.io/zone, nodeZones: []}
nodeSelector: {}
tolerations: []
affinity: {}
topologySpreadConstraints: []
priorityClassName: ""
service:
  type: ClusterIP
  port: 6379
  tlsPort: 6380
  annotations: {}
  loadBalancerClass: ""
  loadBalancerSourceRanges: []
  externalTrafficPolicy: Cluster
networkPolicy: {enabled: true, clientsFrom: [], httpFrom: [], routersFrom: []}
podDisruptionBudget: {enabled: true}
rollout: {strategy: RollingUpdate, forceRevision: 0}
scaling: {hook: true, waitSeconds: 3600, force: false}
backup:
  enabled: false
  location: ""
  schedule: 17 3 * * *
  timeZone: Etc/UTC
  suspend: false
  keepDays: 14
  deadlineSeconds: 21600
  extraArgs: []
  persistence: {existingClaim: "", size: 50Gi, storageClass: "", accessModes: [ReadWriteOnce]}
archive: {location: "", every: 10s, keepDays: 14, extraArgs: []}
restore: {files: [], extraArgs: []}
jobs:
  resources: {requests: {cpu: 100m, memory: 128Mi}, limits: {memory: 1Gi}}
  podAnnotations: {}
  podLabels: {}
  extraEnv: []
  extraEnvFrom: []
  extraVolumes: []
  extraVolumeMounts: []
metrics:
  serviceMonitor: {enabled: false, interval: 15s, clusterLabel: "", labels: {}}
  prometheusRule: {enabled: false, shared: true, labels: {}}
  dashboard: {enabled: false, labels: {grafana_dashboard: "1"}, annotations: {}}
volumePod: {node: 0, image: "", readOnly: true}
probes:
  startup: {periodSeconds: 2, timeoutSeconds: 5, failureThreshold: 1800}
  liveness: {periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6}
  readiness: {periodSeconds: 2, timeoutSeconds: 2, failureThreshold: 2}
preStopSeconds: 5
terminationGracePeriodSeconds: 60
serviceAccount: {create: true, name: "", annotations: {}}
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
clusterDomain: cluster.local
ipv6: false
nameOverride: ""
fullnameOverride: ""
commonLabels: {}
podLabels: {}
podAnnotations: {}
extraEnv: []
extraEnvFrom: []
extraVolumes: []
extraVolumeMounts: []
extraContainers: []
extraInitContainers: []
