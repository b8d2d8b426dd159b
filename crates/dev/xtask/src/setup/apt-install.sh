#!/bin/sh
# Installs Debian packages, and neither starts their services nor leaves them enabled: the tests start servers of their own, and
# Debian's Redis would take the port of `rivermark dev`. It needs root.
#   apt-install.sh PACKAGE...
set -eu
etc=${ETC:-/etc}
scratch=$(mktemp -d)

enabled() {
    find "$etc/systemd" "$etc"/rc?.d -type l ! -name 'K[0-9]*' ! -lname /dev/null 2>/dev/null | sort
}

# Packages may enable their services first, because an upgrade would enable those that were never enabled.
disable_new_services() {
    enabled | comm -13 "$scratch/enabled" - | while IFS= read -r link; do
        case $link in
        "$etc"/systemd/*) rm -f "$link" ;;
        *) [ ! -L "$link" ] || update-rc.d "${link##*/S??}" disable ;;
        esac
    done
    rm -r "$scratch"
}

PATH=$PATH:/usr/sbin:/sbin
enabled >"$scratch/enabled"
trap disable_new_services EXIT
trap 'exit 1' HUP INT TERM

# Packages start services through these. Unlike a policy-rc.d, stand-ins on their PATH change nothing on the machine.
for starter in invoke-rc.d deb-systemd-invoke; do
    ln -s /bin/true "$scratch/$starter"
done

export DEBIAN_FRONTEND=noninteractive
apt-get --quiet=2 update
packages=
for package in "$@"; do
    # Before Debian 13, promtool is part of another package.
    if [ "$package" = promtool ] && ! apt-cache show promtool 2>/dev/null | grep -q '^Package:'; then
        package=prometheus
    fi
    packages="$packages $package"
done
# shellcheck disable=SC2086 # a list of names
apt-get --quiet=2 -o "DPkg::Path=$scratch:$PATH" install --yes --no-install-recommends $packages >/dev/null
