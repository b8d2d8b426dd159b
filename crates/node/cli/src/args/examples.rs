//! The examples at the end of each command's help and manual page.

pub const EXAMPLES: &str = "\
Examples:
  rivermark dev                          # three nodes on this machine
  rivermark add orders item=1            # add an entry
  redis-cli XADD orders '*' item 1       # any Redis client works
  rivermark chaos -- python app.py       # test a program against failures
  rivermark server                       # one node, data in ./rivermark-data
  rivermark server --config node-1.toml  # one node of a cluster
  rivermark cluster status               # health, leaders and lag
  rivermark top                          # streams and their consumers, live";

pub const DEV_EXAMPLES: &str = "\
Examples:
  rivermark dev          # RESP on 6379, 6380, 6381; data in ./rivermark-data
  rivermark dev --port 7000 --data-dir /tmp/try
  rivermark dev --router      # a job queue connects to port 6390
  rivermark dev --shards 3    # three Raft groups, with the rules of Redis Cluster
  rivermark dev --nodes 5 --shards 8
  rivermark dev --tls    # prints the redis-cli line to use

Node i (from 0) serves clients on port+i, other nodes on port+10000+i, HTTP on port+2000+i; \
with --tls, clients on port+1000+i too. The router counts as node 11, or else follows the last node. \
If you restart it with the same data directory, the cluster resumes where it stopped. To see a failover, \
kill one of the printed process ids: clients of the other nodes notice only a pause.";

pub const SERVER_EXAMPLES: &str = "\
Examples:
  rivermark server --data-dir /var/lib/rivermark
  rivermark server --config /etc/rivermark.toml --log-level debug
  RIVERMARK_REQUIREPASS=secret rivermark server --bind 0.0.0.0

All keys, units and defaults are listed in deploy/rivermark.toml. On SIGTERM, the node transfers its \
leadership, completes the requests in flight and exits with 0.";

pub const STATUS_EXAMPLES: &str = "\
Examples:
  rivermark cluster status
  rivermark cluster status --address 10.0.0.2:8379 --exit-code
  rivermark cluster status --format json | jq '.shards[].leader'";

pub const DOCTOR_EXAMPLES: &str = "\
Examples:
  rivermark doctor
  rivermark doctor --address 10.0.0.2:8379 --format json | jq .findings

Exits with 1 if it finds a problem. The replicas of a shard are compared at the same log index while the \
cluster keeps serving. To do so, each replica reads all of its data in memory.";

pub const ERASE_DELETED_EXAMPLES: &str = "\
Examples:
  rivermark delete entry people 1700000000000-0
  rivermark erase-deleted    # exits with 0 once no node's files have that entry's values

All nodes must be up. It reads all entries once, while the cluster serves. Earlier backups are not changed.";

pub const LOST_WRITES_EXAMPLES: &str = "\
Examples:
  rivermark lost-writes dropped/shard-1-term-4-index-90-97.lost > lost.txt
  redis-cli < lost.txt    # adds the entries again, with new ids

Other commands in the file are listed on stderr.";

pub const ADD_NODE_EXAMPLES: &str = "\
Examples:
  # The new node has a new id, and the same initial-nodes as the others.
  rivermark server --config node-4.toml &
  rivermark cluster add-node 10.0.0.4:8379 --address 10.0.0.1:8379
  rivermark cluster rebalance --address 10.0.0.1:8379    # or: replace-node 2 4";

pub const SCALE_EXAMPLES: &str = "\
Examples:
  # Start nodes 4 to 6 before or after, with the same initial-nodes as the others.
  rivermark cluster scale --nodes 6 --shards 6
  rivermark cluster scale --nodes 3 --replication 3
  rivermark cluster scale --nodes 3 --dry-run
  rivermark cluster scale --nodes 3 --shards 3 --wait-for removal";

pub const RECOVER_EXAMPLES: &str = "\
Examples:
  # Says what may be lost, and changes nothing.
  rivermark cluster recover 4
  rivermark cluster recover 4 --accept-data-loss

Use it only if most of the shard's disks are gone for good. A node that returns with its data loses nothing. \
If shard 0 is down too, recover it first.";

pub const RESHARD_EXAMPLES: &str = "\
Examples:
  rivermark cluster reshard 6 --dry-run
  rivermark cluster reshard 6

One shard is fastest while every node stores all streams. Otherwise have one for each node. Clients see a short pause.";

pub const ISOLATE_EXAMPLES: &str = "\
Examples:
  rivermark cluster isolate orders
  rivermark cluster isolate orders --undo

All keys with the same hash slot go along. A single stream is still limited by one leader.";

pub const HEALTH_EXAMPLES: &str = "\
Examples:
  rivermark health
  rivermark health --wait-seconds 60 --config /etc/rivermark/rivermark.toml";

pub const PROMOTE_EXAMPLES: &str = "\
Examples:
  # With the HTTP address of any node of the standby:
  rivermark promote --address west:8379";

pub const FORK_EXAMPLES: &str = "\
Examples:
  # On each machine of the copy, before its node starts:
  rivermark fork --name staging /var/lib/rivermark
  # All copies at once:
  rivermark fork --name drill copy/node-*";

pub const SECRET_EXAMPLES: &str = "\
Examples:
  # Print one, for cluster-secret on every node:
  rivermark secret
  # Write one, for cluster-secret-file. Copy the file to every node:
  rivermark secret /etc/rivermark/cluster-secret";

pub const COMPLETIONS_EXAMPLES: &str = "\
Examples:
  rivermark completions bash > ~/.local/share/bash-completion/completions/rivermark
  rivermark completions zsh > \"${fpath[1]}/_rivermark\"
  rivermark completions fish > ~/.config/fish/completions/rivermark.fish";

pub const MAN_PAGES_EXAMPLES: &str = "\
Examples:
  rivermark man-pages ~/.local/share/man/man1 && man rivermark";

pub const BENCH_EXAMPLES: &str = "\
Examples:
  rivermark bench    # 1x1, 50x1 and 50x32 on 127.0.0.1:6379
  rivermark bench --workload request-reply
  rivermark bench --shape 50x32 --target redis=127.0.0.1:7000 \\
    --target rivermark=127.0.0.1:6379,127.0.0.1:6380

Each round measures the targets one after the other. The last target is compared with each of the others.";
