#!/bin/sh
# Starts $NODE with the host names of the working directory. It must run in new network and mount
# namespaces.
ip link set lo up
ip address add 10.9.9.1/32 dev lo
mount --bind hosts /etc/hosts
mount --bind nsswitch.conf /etc/nsswitch.conf
exec "$NODE" --insecure config.json 0
