# The manual is docs/operating/kubernetes.md.
# Put text in quotes if YAML would read it as a number or a boolean, such as "1.10", "0123" or "off". An empty section has its defaults.

# The number of nodes, at least `replication`. Change it with `helm upgrade`; no pod is restarted for that.
nodes: 3
# The number of stream shards. Empty: a new cluster has one, and an existing cluster keeps those that it has. With a number,
# `helm upgrade` reshards to it, and restarts no pod for that. Have 1 or one per node, and read docs/operating/scaling.md first:
# with several, a transaction on keys of different slots is not isolated.
shards: null
# The number of replicas of each shard. Change it with `helm upgrade`; no pod is restarted for that.
replication: 3

image:
  # No image is published: push one to your registry, and name it here.
  repository: rivermark
  # Empty: the chart's appVersion.
  tag: ""
  # sha256:…, which takes precedence over the tag.
  digest: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# Settings of the nodes (docs/reference/settings.md), such as `log-format: json` or `maxmemory: 8gb`. A change restarts the pods in turn.
config: {}

auth:
  # Whether the user `default` needs a password. The nodes authenticate to each other in any case.
  enabled: true
  # Empty: generated once. A change restarts no pod, and reaches the nodes within two minutes.
  password: ""
  # Also accepted, for the time in which clients change to it.
  secondPassword: ""
  # A Secret of your own with the keys below, of which the last is optional. Required where the chart is only rendered, as by
  # `helm template` and Argo CD, because each rendering would generate new secrets.
  existingSecret: ""
  clusterSecretKey: cluster-secret
  passwordKey: password
  secondPasswordKey: second-password

tls:
  # Whether clients connect over TLS, on `service.tlsPort`.
  enabled: false
  # A Secret with tls.crt, tls.key and ca.crt.
  existingSecret: ""
  certManager:
    # Instead of `existingSecret`: the issuer of a Certificate, such as {name: my-ca, kind: ClusterIssuer}. It must supply ca.crt.
    issuerRef: {}
    # Further names under which clients reach the cluster.
    extraDnsNames: []
  # Whether the nodes use mutual TLS between each other too. Changing it needs a stop of all nodes.
  cluster: true
  # Whether clients need a certificate: required, optional or none.
  clientCertificates: none
  # Whether the port without TLS stays open.
  allowPlaintext: false

persistence:
  size: 20Gi
  # Empty: the default class. Every write waits for fsync, so choose fast disks.
  storageClass: ""
  annotations: {}

# A node sizes its cache by the memory limit, and refuses writes before it reaches the limit. A CPU limit delays heartbeats.
# `limits: null` removes the limit.
resources:
  requests:
    cpu: 500m
    memory: 2Gi
  limits:
    memory: 2Gi

placement:
  # At most one node on each machine: required, preferred or none.
  machines: required
  # Equally many nodes in each zone: required, preferred or none. `required` schedules nothing on machines without the label.
  zones: preferred
  # The label that has the zone of a machine. From Kubernetes 1.35 on, pods inherit this one, and nodes take their zone from it.
  zoneLabel: topology.kubernetes.io/zone
  # Where pods do not inherit the label: the zones in which nodes 1, 2, … run. It describes the pods and does not place them.
  nodeZones: []
nodeSelector: {}
tolerations: []
# `podAntiAffinity` in here replaces that of `placement.machines`.
affinity: {}
# In addition to that of `placement.zones`.
topologySpreadConstraints: []
priorityClassName: ""

# For clients. The HTTP port has a Service of its own, which is never exposed.
service:
  type: ClusterIP
  port: 6379
  tlsPort: 6380
  annotations: {}
  loadBalancerClass: ""
  loadBalancerSourceRanges: []
  # Cluster or Local, for the types NodePort and LoadBalancer.
  externalTrafficPolicy: Cluster

networkPolicy:
  # Closes the RPC and HTTP ports to all but the pods of this release.
  enabled: true
  # Peers, as in the `from` of a NetworkPolicy, that may connect to the client ports. Empty: all.
  clientsFrom: []
  # Peers that may connect to the HTTP port, such as Prometheus and an ingress controller. Empty: none.
  httpFrom: []
  # Peers that may connect to the RPC port: pods with a router, as in examples/router-sidecar.yaml. Empty: none.
  routersFrom: []

podDisruptionBudget:
  # Evictions take one node at a time.
  enabled: true

rollout:
  # RollingUpdate restarts the pods in turn when their template changes. With OnDelete, a pod changes when you delete it.
  strategy: RollingUpdate
  # The revision of the release that skips the checks before a rollout. A number, so that later upgrades are checked again.
  forceRevision: 0

scaling:
  # Whether a hook empties the surplus nodes before an upgrade or a rollback deletes their pods. Turn it off where the chart is
  # only rendered, and remove nodes by hand before you lower `nodes`.
  hook: true
  # How long the Job waits for that. Give Helm a `--timeout` that is as long.
  waitSeconds: 3600
  # Whether to split shards even if a command of the last day worked only because its keys shared one, to remove the last
  # nodes of a zone, and to lower `replication` below 3.
  force: false

backup:
  # A CronJob that writes full backups.
  enabled: false
  # s3://BUCKET/PREFIX, with the credentials in `jobs`. Empty: a volume of its own.
  location: ""
  schedule: "17 3 * * *"
  timeZone: Etc/UTC
  suspend: false
  # After a success, backups that are older than this are deleted.
  keepDays: 14
  # A backup that hangs is ended after this time, so that it does not block the next ones.
  deadlineSeconds: 21600
  # Such as ["--mib-per-second", "50"].
  extraArgs: []
  persistence:
    # Empty: the chart creates a claim, and keeps it when it is uninstalled.
    existingClaim: ""
    size: 50Gi
    storageClass: ""
    accessModes: [ReadWriteOnce]

archive:
  # A Deployment keeps a continuous archive here: s3://BUCKET/PREFIX, or a directory in `jobs.extraVolumeMounts`. Empty: none.
  location: ""
  # The time between two points.
  every: 10s
  # How long one base of each day is kept, or "off" to delete nothing.
  keepDays: 14
  # Such as ["--mib-per-second", "50"].
  extraArgs: []

restore:
  # Backups to restore at installation: names of files on the backup volume, or s3://BUCKET/KEY. Helm waits for that, so give it
  # a `--timeout` that is long enough. Where the chart is only rendered, empty the list afterwards.
  files: []
  # Such as ["--match", "orders:*"].
  extraArgs: []

# The pods that scale, back up, archive, restore and test. They share `nodeSelector`, `tolerations` and the security contexts with the nodes.
jobs:
  resources:
    requests:
      cpu: 100m
      memory: 128Mi
    limits:
      memory: 1Gi
  podAnnotations: {}
  podLabels: {}
  # Such as the credentials of a bucket.
  extraEnv: []
  extraEnvFrom: []
  # Such as the file that AWS_CA_BUNDLE names.
  extraVolumes: []
  extraVolumeMounts: []

metrics:
  # These two need the Prometheus Operator. `labels` are those by which your Prometheus selects them.
  serviceMonitor:
    enabled: false
    interval: 15s
    # The label `cluster` of all metrics. The default is NAMESPACE/NAME. A standby needs another value than its source.
    clusterLabel: ""
    labels: {}
  prometheusRule:
    enabled: false
    # Most alerts cover every cluster that a Prometheus scrapes, so keep them in one release only. The others are about this
    # release: that all its pods are gone, and that its backups have never succeeded.
    shared: true
    labels: {}
  # A ConfigMap for the sidecar of Grafana's chart.
  dashboard:
    enabled: false
    labels:
      grafana_dashboard: "1"
    annotations: {}

# A pod that mounts the volume of a node at /data, for when that node does not start.
volumePod:
  # The node. 0: there is no such pod.
  node: 0
  # An image with `sleep`, and the tools that you need. Empty: that of the nodes, which has only /rivermark.
  image: ""
  readOnly: true

# The timing of the probes. A node replays its log when it starts, for which it gets an hour.
probes:
  startup: {periodSeconds: 2, timeoutSeconds: 5, failureThreshold: 1800}
  liveness: {periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6}
  readiness: {periodSeconds: 2, timeoutSeconds: 2, failureThreshold: 2}
# How long a deleted pod keeps serving, so that Services stop sending it clients first.
preStopSeconds: 5
# It must cover `preStopSeconds` and the setting `shutdown-ms-max`.
terminationGracePeriodSeconds: 60

serviceAccount:
  # It gets no permissions, and no token is mounted. It is there for annotations such as a cloud role.
  create: true
  name: ""
  annotations: {}

# Where the platform assigns the ids, as OpenShift does, set runAsUser, runAsGroup and fsGroup to null.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]

# Nodes advertise names in this domain.
clusterDomain: cluster.local
# Whether nodes listen on IPv6 addresses.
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
# In the pods of the nodes. They can mount the volumes `data` and `tmp`, and those in `extraVolumes`. Only the node's user can read
# its directory in `data`.
extraContainers: []
extraInitContainers: []
