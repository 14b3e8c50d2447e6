"""A network of our own, in which a node can be cut off from the others: a namespace
for each, and a router between them, which is where the test and its clients are.
./run has entered it."""
import subprocess

OWN_RUN = "mount -t tmpfs none /run"  # where "ip netns" keeps its files


def ip(command):
    subprocess.run(["ip", *command.split()], check=True)


def build(nodes):
    """nodes: their addresses, which end in .2, by name"""
    subprocess.run(OWN_RUN.split(), check=True)
    with open("/proc/sys/net/ipv4/ip_forward", "w", encoding="ascii") as forward:
        forward.write("1")
    for name, address in nodes.items():
        router = address[:-1] + "1"
        ip(f"netns add {name}")
        ip(f"link add {name} type veth peer name eth0 netns {name}")
        ip(f"address add {router}/24 dev {name}")
        ip(f"link set {name} up")
        ip(f"-n {name} address add {address}/24 dev eth0")
        ip(f"-n {name} link set eth0 up")
        ip(f"-n {name} link set lo up")
        ip(f"-n {name} route add default via {router}")


def inside(name):
    """Before a command, runs it on that node."""
    return ["nsenter", f"--net=/run/netns/{name}"]


def cut_off(nodes, name, verb="add"):
    """Drops what the node and the others send to each other, or with "delete" no more."""
    ip(f"rule {verb} iif {name} blackhole")
    for other in nodes.keys() - {name}:
        ip(f"rule {verb} iif {other} to {nodes[name]} blackhole")
