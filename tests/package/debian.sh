#!/bin/sh
# What operators do with the Debian package, from its installation to its removal. It runs as root on a
# machine of its own that has systemd, redis-cli and /package.deb. Its argument is the README's example, as a script.
set -eux

ready() {
    rivermark health --wait-seconds 60 --config "/etc/rivermark/$1.toml"
}
fail() {
    echo "FAILED: $1" >&2
    systemctl --no-pager status 'rivermark*' >&2 || true
    journalctl --no-pager --lines 60 >&2 || true
    exit 1
}

dpkg --install /package.deb
if systemctl is-active rivermark; then fail "the package must not start a node: the first start founds a cluster"; fi
[ -s /usr/share/doc/rivermark/changelog.gz ]

# One node.
systemctl start rivermark
ready rivermark || fail "one node"
redis-cli -e XADD orders '*' item 1
rivermark cluster status | grep -qx 'stream shards: 1'
# The node runs as the user rivermark, who may change the configuration, which no other user may read.
redis-cli -e CONFIG SET slowlog-max-len 256
redis-cli -e CONFIG REWRITE
grep -q '^slowlog-max-len = 256' /etc/rivermark/rivermark.toml
[ "$(stat -c '%U %a' /etc/rivermark/rivermark.toml)" = 'rivermark 640' ]
systemctl stop rivermark

# Three nodes on one machine.
systemctl enable --now rivermark@1 rivermark@2 rivermark@3
for node in 1 2 3; do ready node-$node || fail "node $node"; done
redis-cli -e -p 6379 XADD orders '*' item 1
[ "$(redis-cli -e -p 6381 XLEN orders)" = 1 ]
sh -c "$1" || fail "the README's example"
redis-cli -e DEL signups orders payments
rivermark cluster reshard 3
redis-cli -e XADD orders '*' item 1

# The nodes authenticate with the secret that the package generated, and so do commands that change the
# cluster.
rivermark cluster rebalance
rivermark cluster rebalance | grep -q 'already balanced'
rivermark doctor | tee /tmp/doctor
if grep -q cluster-secret /tmp/doctor; then fail "the nodes have no secret"; fi

# An upgrade restarts the nodes one after another, and keeps the configuration and the data.
sed -i 's/^node-id.*/&\nmaxclients = 5000/' /etc/rivermark/node-1.toml
pids() {
    systemctl show --value --property ExecMainPID rivermark@1 rivermark@2 rivermark@3 | grep .
}
pids >/tmp/before
install --mode 600 /dev/null /tmp/of-root
ln -s /tmp/of-root /etc/rivermark/link.toml
dpkg --install /package.deb
[ "$(stat -c '%U %a' /tmp/of-root)" = 'root 600' ] || fail "the upgrade followed a link"
rm /etc/rivermark/link.toml
for node in 1 2 3; do ready node-$node || fail "node $node after the upgrade"; done
if pids | grep -Fxf /tmp/before; then fail "the upgrade left a node running"; fi
[ "$(redis-cli -e -p 6381 XLEN orders)" = 1 ]
redis-cli -e -p 6379 CONFIG GET maxclients | grep -qx 5000
rivermark cluster status | grep -qx 'stream shards: 3'

# An upgrade stops no node that could not start again.
pids >/tmp/before
cp /etc/rivermark/node-1.toml /tmp/node-1.toml
sed '/^cluster-secret/d; 1,/^rpc-address/s/"127.0.0.1:16379/"0.0.0.0:16379/' /tmp/node-1.toml >/etc/rivermark/node-1.toml
dpkg --install /package.deb 2>&1 | grep 'add the secret under'
pids | cmp /tmp/before || fail "the upgrade restarted a node with a configuration that it refuses"
cat /tmp/node-1.toml >/etc/rivermark/node-1.toml

# A node that dies is started again.
systemctl kill --signal KILL rivermark@2
sleep 1
ready node-2 || fail "a killed node"
redis-cli -e -p 6380 XADD orders '*' item 2

# The follower copies the cluster to a standby. After a promotion, systemd stops restarting it.
eventually() {
    timeout 60 sh -c "until $1; do sleep 0.2; done" || fail "$1"
}
systemd-run --unit west rivermark dev --nodes 1 --shards 1 --port 6479 --data-dir /var/lib/west
rivermark health --wait-seconds 60 --address 127.0.0.1:8479
echo 'STANDBY_ARGUMENTS=127.0.0.1:6379 --to 127.0.0.1:6479' >/etc/rivermark/standby.env
systemctl enable --now rivermark-standby rivermark-archive
eventually 'journalctl --unit rivermark-archive | grep -q "the archive is complete"'
eventually 'journalctl --unit rivermark-standby | grep -q "The copy is complete"'
follower=$(systemctl show --value --property ExecMainPID rivermark-standby)
dpkg --install /package.deb
[ "$(systemctl show --value --property ExecMainPID rivermark-standby)" != "$follower" ] || fail "the upgrade left the follower running"
eventually '[ "$(journalctl --unit rivermark-standby | grep -c "The copy is complete")" -ge 2 ]'
eventually '[ "$(journalctl --unit rivermark-archive | grep -c "the archive is complete")" -ge 2 ]'
rivermark backup --verify /var/lib/rivermark-archive | grep "OK: 1 stream with 2 entries"
rivermark promote --address 127.0.0.1:8479
[ "$(redis-cli -e -p 6479 XLEN orders)" = 2 ]
eventually 'systemctl --quiet is-failed rivermark-standby'
systemctl stop west
rm /etc/rivermark/standby.env

# Removing and purging the package leaves the data.
dpkg --remove rivermark
if systemctl is-active 'rivermark@*'; then fail "the removed package still runs"; fi
[ -f /etc/rivermark/node-1.toml ]
dpkg --purge rivermark
[ ! -e /etc/rivermark ]
[ -d /var/lib/rivermark/node-1 ]
