"""Upgrades hosts from the packaging of release 0.5.0. Both packages have today's program:
tests/releases upgrades the programs."""

import shlex
from collections.abc import Callable

from hosts import Host, released
from nodes import require, until

DEFAULTS = "/etc/default/paxos-counter"
DROP_INS = "/etc/systemd/system/paxos-counter.service.d"
KEPT = f"{DROP_INS}/00-data-directory.conf"
FOLDER = "/var/lib/paxos-counter"
OTHER_FOLDER = "/srv/counter"
UPGRADE = "sudo dpkg -i paxos-counter_*.deb"
STRAY_VALUE = "a-private-value"


def install_released_package(host: Host) -> None:
    host.run("""sudo dpkg --purge paxos-counter
                dpkg-deb --raw-extract paxos-counter_*.deb released
                cd released
                rm -r usr/share/paxos-counter DEBIAN/postrm
                mkdir -p etc/default
                sed -i 's/^Version: .*/Version: 0.5.0-1/' DEBIAN/control""")
    host.run(f"echo {DEFAULTS} >released/DEBIAN/conffiles")
    for source, target in (("environment", DEFAULTS), ("postinst", "/DEBIAN/postinst"),
                           ("node.service", "/usr/lib/systemd/system/paxos-counter.service")):
        text = released(f"apps/packaging/{source}", "0.5.0").replace("@APP@", "counter")
        host.run(f"printf %s {shlex.quote(text)} >released{target}")
    host.run("""dpkg-deb --root-owner-group -Znone --build released released.deb
                sudo dpkg -i released.deb
                rm -r released released.deb""")


def allow_other_folder(host: Host, lines: str = "") -> None:
    host.as_root(f"""install -d -m 700 -o paxos-counter {OTHER_FOLDER}
                     mkdir {DROP_INS}
                     printf '[Service]\\nReadWritePaths={OTHER_FOLDER}\\n{lines}' \\
                         >{DROP_INS}/override.conf
                     systemctl daemon-reload""")


def append(host: Host, line: str) -> None:
    host.as_root(f"echo {shlex.quote(line)} >>{DEFAULTS}")


def check_upgrade(hosts: list[Host], operate: Callable[[str], str], start: str) -> None:
    """The hosts must be empty. `start` is the script that gives a host its secret and starts it."""
    def restart_with_data(host: Host, data: str, change: str = "") -> None:
        """A node that had lost its data would wait, or rejoin with a second directory."""
        host.as_root(f"systemctl stop paxos-counter\n{change}\nsystemctl start paxos-counter")
        check = "counter status --check &>/dev/null && echo yes || true"
        until("all nodes are connected", lambda: operate(check) == "yes", interval=0.2)
        found = host.as_root(f"find {FOLDER} {OTHER_FOLDER} -name identity.json")
        require(found == f"{data}/identity.json", f"the data directories are {found}")

    usual, by_file, by_drop_in = hosts
    for host in hosts:
        install_released_package(host)
    append(usual, f"# PAXOS_DIR={OTHER_FOLDER}")
    allow_other_folder(usual)
    allow_other_folder(by_file)
    append(by_file, f"PAXOS_DIR='{OTHER_FOLDER}'")
    allow_other_folder(by_drop_in, f'Environment="PAXOS_DIR={OTHER_FOLDER}"\\n')
    for host in hosts:
        host.receive(usual.home / "operator/secret")
        host.run(start)
    operate("counter init && counter incr hits")

    # Today's program would not have started with this variable.
    append(usual, f'PAXOS_REVOKE="{STRAY_VALUE}"')
    usual.as_root(f"install -m 644 /dev/null {FOLDER}/http-token")
    for host in hosts:
        defaults = host.run(f"cat {DEFAULTS}")
        output = host.run(UPGRADE)
        require(host.run(f"cat {DEFAULTS}") == defaults, "the upgrade has changed the variables")
        require((KEPT in output) == (host is not usual), output)
        require(("WARNING" in output) == (host is usual), output)
        if host is usual:
            require("PAXOS_REVOKED" in output and STRAY_VALUE not in output, output)
            require(f"Other users can read {FOLDER}/http-token" in output, output)
            host.as_root(f"sed -i /PAXOS_REVOKE=/d {DEFAULTS} && rm {FOLDER}/http-token")
        restart_with_data(host, f"{FOLDER}/data")

    # From now on PAXOS_DIR moves the data, and a further upgrade leaves it at that.
    append(usual, f"PAXOS_DIR={OTHER_FOLDER}")
    usual.run(UPGRADE)
    restart_with_data(usual, f"{OTHER_FOLDER}/data", f"mv {FOLDER}/* {OTHER_FOLDER}")
    require(operate("counter get hits --timeout 60") == "1", "the upgrade has lost the counter")
    for host in hosts:
        host.as_root(f"""systemctl stop paxos-counter
                         rm -r {DROP_INS} {OTHER_FOLDER}
                         systemctl daemon-reload""")
