#!/usr/bin/env python3
"""Members on hosts of their own find each other by SRV records or in etcd, and choose their source address.

It needs root, `ip` and dnsmasq, and exits with 0 (right), 1 (wrong) or 2 (could not be tried).
"""

from __future__ import annotations

import argparse
import os
import shutil
import sys
from pathlib import Path

sys.path += [str(Path(__file__).resolve().parent / folder) for folder in ("..", "tools")]

import common
from hosts import Host, Network, arguments, cluster, serving
from launcher import Untried, Wrong, expect


class NameServer:
    """dnsmasq on a host of its own. It is the only server in resolv.conf, and forwards nothing.

    It refuses all names outside of `test`.
    """

    def __init__(self, net: Network, search: str = "") -> None:
        self.net = net
        [self.host] = net.hosts(1)
        (net.folder / "resolv.conf").write_text(f"nameserver {self.host.ip}\n" + (search and f"search {search}\n"))
        net.run("mount", "--bind", "resolv.conf", "/etc/resolv.conf")
        net.cleanups.append(lambda: net.run("umount", "--lazy", "/etc/resolv.conf"))

    def start(self, service: str, members: list[Host], *more: str) -> None:
        records = [*(f"--srv-host={service},{member.domain},2380" for member in members), *more]
        log = f"dnsmasq-{len(self.net.logs)}"
        self.process = self.net.start(log, *self.host.enter, "dnsmasq", "--no-daemon", "--conf-file=/dev/null",
                                      "--no-resolv", "--no-hosts", "--local=/test/", *records)
        self.net.until("dnsmasq listens", lambda: "started" in self.net.output(log), alive=[self.process])

    def stop(self) -> None:
        self.net.stop(self.process)


def until_exit(host: Host, message: str) -> None:
    host.net.until(f"the exit of {host.name}", lambda: host.process.poll() is not None)
    expect(host.process.returncode and message in host.log(), f"{message!r} is not in: {host.log()[-600:]}")


def srv_records(net: Network) -> None:
    """Three members form a cluster, a fourth joins, and all restart while no name server runs."""
    names = NameServer(net, search="refused.example test")
    *initial, added = members = net.hosts(4, domain="shop.test")
    names.start("_etcd-server._tcp.shop.test", initial)
    added.start(*arguments(added.flags(discovery_srv="other.test")))
    until_exit(added, "no SRV records")
    added.start(*arguments(added.flags(discovery_srv="shop.test")))
    until_exit(added, "leads to this member")

    # The first member advertises its IP address, and finds the domain by the search list.
    by_address = dict(discovery_srv="shop", initial_advertise_peer_urls=f"http://{initial[0].ip}:2380")
    flags = {member: member.flags(discovery_srv="shop.test") for member in members}
    flags[initial[0]] |= by_address
    for member in initial:
        member.start(*arguments(flags[member]))
    initial[0].retry("put k v")
    serving(*initial)

    initial[0].add(added)
    names.stop()
    names.start("_etcd-server._tcp.shop.test", members)
    added.start(*arguments(flags[added]), "--initial-cluster-state=existing")
    serving(*members)

    names.stop()
    for member in members:
        member.stop()
    for member in members:
        member.start(*arguments(flags[member]))
    serving(*members)


def srv_records_of_changing_addresses(net: Network) -> None:
    """All members advertise IP addresses, and have other ones after a restart, as pods do."""
    names = NameServer(net)
    members = net.hosts(3, domain="shop.test")
    names.start("_etcd-server._tcp.shop.test", members)

    def start(member: Host, address: str) -> None:
        flags = member.flags(discovery_srv="shop.test", initial_advertise_peer_urls=f"http://{address}:2380",
                             listen_peer_urls="http://0.0.0.0:2380")
        member.start(*arguments(flags))

    for member in members:
        start(member, member.ip)
    members[0].retry("put k v")
    for member in members:
        member.stop()
    for number, member in enumerate(members):
        member.run("ip", "addr", "add", f"192.0.2.{100 + number}/24", "dev", "eth0")
        start(member, f"192.0.2.{100 + number}")
    serving(*members)


def srv_records_beyond_a_datagram(net: Network) -> None:
    """Five long names exceed 512 bytes. A member that used only a part would form another cluster."""
    names = NameServer(net)
    domain = f"{'a' * 60}.{'b' * 60}.test"
    members = net.hosts(5, "https", domain)
    names.start(f"_etcd-server-ssl-blue._tcp.{domain}", members)
    for member in members:
        member.start(*arguments(member.flags(discovery_srv=domain, discovery_srv_name="blue")))
    members[0].retry("put k v")
    serving(*members)


def srv_records_of_both_services(net: Network) -> None:
    """Two of three members are listed with TLS. The third must not take itself for the whole cluster."""
    names = NameServer(net)
    plain, *others = net.hosts(3, domain="shop.test")
    plain_record = f"--srv-host=_etcd-server._tcp.shop.test,{plain.domain},2380"
    names.start("_etcd-server-ssl._tcp.shop.test", others, plain_record)
    plain.start(*arguments(plain.flags(discovery_srv="shop.test")))
    until_exit(plain, "list them all under one of the two names")


def registry_in_etcd(net: Network) -> None:
    """The registry is etcd itself, with TLS and users."""
    [registry] = net.hosts(1, "https")
    registry.start(*arguments(registry.flags()), program="real-etcd")
    registry.retry("put /_etcd/registry/shop/_config/size 3")
    for words in ("user add root:secret", "user grant-role root root", "auth enable"):
        registry.ctl(words)
    flags = dict(discovery_token="shop", discovery_endpoints=registry.url, discovery_user="root",
                 discovery_password="secret", **{f"discovery_{name}": file for name, file in net.client.items()})
    members = net.hosts(3, "https")
    for member in members:
        member.start(*arguments(member.flags(**flags)))
    members[0].retry("put k v")
    serving(*members)


def source_address(net: Network) -> None:
    """Each host's routes prefer an address that is not in its certificate, so its peers refuse it."""
    members = net.hosts(3, "https")
    for number, member in enumerate(members):
        other = f"192.0.2.{100 + number}"
        member.run("ip", "addr", "add", f"{other}/24", "dev", "eth0")
        member.run("ip", "route", "replace", "192.0.2.0/24", "dev", "eth0", "src", other)
        member.start(*arguments(member.flags(**cluster(*members))))
    members[0].until("a refusal", lambda: "the peer connects from 192.0.2.10" in members[0].log())
    for member in members:
        member.stop()
    for member in members:
        member.start(*arguments(member.flags(**cluster(*members), feature_gates="SetMemberLocalAddr=true")))
    members[0].retry("put k v")
    serving(*members)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binaries", type=Path, help="the directory with paxos-etcd")
    server = parser.parse_args().binaries.resolve() / "paxos-etcd"
    # The download comes first, since the namespace has no route out.
    etcd = common.etcd_programs(common.REFERENCE)
    if os.geteuid() or not server.is_file() or not shutil.which("dnsmasq", path=f"{os.environ['PATH']}:/usr/sbin"):
        raise Untried(f"it needs root, dnsmasq and {server}")
    if os.environ.get("HAS_OWN_NETWORK") != str(os.getpid()):
        os.environ["HAS_OWN_NETWORK"] = str(os.getpid())
        os.execvp("unshare", ["unshare", "--net", "--mount", sys.executable, *sys.argv])
    cases = srv_records, srv_records_of_changing_addresses, srv_records_beyond_a_datagram, registry_in_etcd
    for case in (*cases, srv_records_of_both_services, source_address):
        print(case.__name__, flush=True)
        with (net := Network(server, etcd)):
            case(net)


if __name__ == "__main__":
    try:
        main()
    except (Wrong, Untried) as error:
        print(f"{'WRONG' if isinstance(error, Wrong) else 'NOT TRIED'} discovery: {error}")
        sys.exit(1 if isinstance(error, Wrong) else 2)
    print("RIGHT discovery")
