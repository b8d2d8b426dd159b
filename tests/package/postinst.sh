#!/bin/sh
# Runs the package's postinst as root, with its paths moved to a scratch directory and `nobody` as the service's user.
#   postinst.sh POSTINST
set -eu
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
chmod 755 "$scratch"
sed -e "s,/etc/rivermark,$scratch/etc,g; s,/var/lib/rivermark,$scratch/data,g; s,/run/systemd/system,$scratch/absent,g" \
    -e "s/^user=.*/user=nobody/; s/^group=.*/group=$(id -gn nobody)/" "$1" >"$scratch/postinst"
cd "$scratch"
umask 022
mkdir bin etc data
printf '#!/bin/sh\n' >bin/adduser
printf '#!/bin/sh\nexit 1\n' >bin/dpkg-statoverride
printf '#!/bin/sh\numask 077\n[ -e "$2" ] || echo secret >"$2"\n' >bin/rivermark
chmod 755 bin/*

configure() {
    PATH=$scratch/bin:$PATH sh postinst configure "$@"
}
expect() {
    wanted=$1
    shift
    for file; do
        found=$(stat -c '%U %a' "$file")
        [ "$found" = "$wanted" ] || { echo "FAILED: $file is $found, not $wanted" >&2 && exit 1; }
    done
}

touch etc/rivermark.toml
(umask 077 && touch linked hard-linked etc/ca.key)
ln -s "$scratch/linked" etc/symbolic.toml
ln hard-linked etc/hard.toml
configure
expect 'nobody 640' etc/rivermark.toml etc/cluster-secret
expect 'nobody 750' data
expect 'root 2770' etc
expect 'root 600' linked hard-linked etc/ca.key

# What the service's user can do between two upgrades.
mv etc/ca.key etc/renamed.toml
ln -sf "$scratch/linked" etc/cluster-secret
configure 0.1.0
expect 'root 600' linked hard-linked etc/renamed.toml

rm etc/cluster-secret
configure 0.1.0
expect 'nobody 640' etc/rivermark.toml etc/cluster-secret
