"""CoreDNS answers queries from the records in the store."""

import dns.exception
import dns.message
import dns.query
from recipes import Cluster, Processes, Recipe
from testkit import eventually, free_ports

RECIPE = Recipe("CoreDNS")


def expect_address(port: int, expected: str) -> None:
    def resolves() -> bool:
        response = dns.query.udp(dns.message.make_query("shop.example", "A"), "127.0.0.1", timeout=1, port=port)
        return [record.address for records in response.answer for record in records] == [expected]

    eventually(resolves, what=f"the name resolves to {expected}", ignoring=(OSError, dns.exception.Timeout))


def test_coredns_serves_a_changed_record_after_the_leader_is_killed(processes: Processes, cluster: Cluster) -> None:
    (port,) = free_ports(1)
    corefile = RECIPE.configuration({"example:53": f"example:{port}", "192.0.2.53": "127.0.0.1"} | cluster.replacements)
    processes.start("coredns", "coredns", "-conf", processes.write("Corefile", corefile))
    (put,) = RECIPE.commands()
    cluster.run(put)
    expect_address(port, "192.0.2.1")

    cluster.kill(cluster.leader())
    expect_address(port, "192.0.2.1")
    cluster.run(put.replace("192.0.2.1", "192.0.2.2"))
    expect_address(port, "192.0.2.2")
