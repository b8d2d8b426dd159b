# Values for Celery, RQ, BullMQ, Sidekiq and other job queues:
#   helm install rivermark deploy/helm --values deploy/helm/examples/job-queues.yaml

# These libraries use keys of different slots in one command or script. A new cluster has one shard anyway, and this also merges
# the shards of an existing one.
shards: 1

config:
  # BullMQ finds its workers with CLIENT LIST.
  client-list-scope: cluster

# To admit the routers of router-sidecar.yaml, which hold the cluster secret:
# networkPolicy:
#   routersFrom:
#     - podSelector:
#         matchLabels: {rivermark/router: "true"}
