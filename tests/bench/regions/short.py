"""The form for CI. It waits for conditions, and asserts neither times nor who leads."""

from network import CUT, Link
from nodes import Torture
from stability import TORTURE_CLIENTS, await_writes
from trial import Result, Trial

LINK = Link(200, loss=0.01)


def faults_across_regions(trial: Trial) -> Result:
    network = trial.network(LINK)
    paxos = trial.paxos(network)
    paxos.start(*network.nodes)
    paxos.await_links()
    # A measured lease is never shorter than the initial one, so the first change is a growth.
    paxos.await_lease_change()
    torture = Torture(paxos.cluster, TORTURE_CLIENTS)
    trial.cleanup.callback(torture.close)
    await_writes(torture)

    isolated = paxos.leader()
    network.set_to_nodes(isolated, CUT)
    paxos.await_missed(isolated)
    await_writes(torture)
    network.set_to_nodes(isolated, LINK)
    paxos.await_links()

    # Now every quorum needs the node that was isolated.
    killed = isolated % len(network.nodes) + 1
    paxos.kill(killed)
    paxos.await_missed(killed)
    await_writes(torture)
    paxos.start(killed)
    paxos.await_links()
    await_writes(torture)

    text = f"{torture.check()} writes counted once at 200 ms with loss, a partition and a restart"
    paxos.cluster.await_caught_up()
    return Result(f"{text}; the lease grew to {paxos.lease()}", True)
