"""Follows the recipe for a bucket in docs/operate/backups.md, with `rclone serve s3`."""

import secrets
import shutil
import subprocess
from pathlib import Path

from hosts import USER, blocks
from nodes import Failed, require, skip, until

TOOLS = Path(__file__).resolve().parents[3] / "target/rclone"
CONFIGURE, START, LIST, FETCH = blocks("backups.md")[1:]
UNIT = "paxos-counter-bucket"
FOLDER = "/var/lib/paxos-counter-backup/backup"
DEFAULTS = "/etc/default/paxos-counter"
VARIABLES = (f"ENDPOINT=http://10.0.0.1:9000 REGION=eu-north-1 BUCKET=backups ACCESS_KEY=operator "
             f"SECRET_KEY={secrets.token_hex()} PASSWORD={secrets.token_hex(32)}\n")


def fetch_rclone():
    """Returns the path of the program."""
    if not (TOOLS / "bin/rclone").exists():
        if not shutil.which("micromamba"):
            skip("the command micromamba is missing")
        subprocess.run(["micromamba", "create", "-qy", "-p", TOOLS, "--override-channels",
                        "-c", "conda-forge", "rclone=1.73.3"], check=True)
    return TOOLS / "bin/rclone"


def install_rclone(hosts):
    for host in hosts:
        host.receive(fetch_rclone())
        host.run("sudo install rclone /usr/local/bin/ && rm rclone")


class Bucket:
    """The server runs on the first host, and the backup on the last one."""

    def __init__(self, hosts, operate):
        self.desk, self.host, self.operate = hosts[0], hosts[-1], operate

    def in_background(self, script):
        line = self.desk.command(script, USER)
        return subprocess.Popen(line, stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                                stderr=subprocess.DEVNULL, text=True)

    def with_rclone(self, script):
        return self.operate(f"export RCLONE_CONFIG=$PWD/rclone.conf\n{script}")

    def files(self):
        return set(self.with_rclone("rclone lsf -R --files-only vault:").split())

    def local_files(self, pattern):
        return self.host.run(f"sudo find {FOLDER} -name '{pattern}' | sort").split()

    def copy(self):
        """Returns whether the unit has succeeded."""
        return self.host.run(f"sudo systemctl start {UNIT} 2>/dev/null || echo no") != "no"

    def require_copy(self):
        if not self.copy():
            raise Failed(self.host.run(f"sudo journalctl --no-pager -n 15 -u {UNIT}"))

    def set(self, line):
        self.host.run(f"echo '{line}' | sudo tee -a {DEFAULTS}")

    def restart_backup(self, options):
        self.set(f"BACKUP_OPTIONS={options}")
        self.host.run("sudo systemctl restart paxos-counter-backup")

    def restored(self, history):
        """The counter `marks` in a cluster that begins from the bucket."""
        return int(self.with_rclone(f"""rm -rf from-bucket single; HISTORY={history}
            {{ {FETCH} }} &>/dev/null
            export PAXOS_PEERS=127.0.0.1:7500; mkdir single
            PAXOS_DIR=single counter serve &>/dev/null &
            trap "kill $!; wait" EXIT
            counter restore from-bucket &>/dev/null
            counter get marks --timeout 60"""))

    def mark(self):
        return int(self.operate("counter incr marks --timeout 60"))

    def start_and_interrupt(self):
        """Returns the history. The first copy is so slow that the kill meets it within a file."""
        self.operate("counter bench --cluster peers --clients 500 --counters 500 --duration 1s")
        self.restart_backup("--base-every 2s")
        until("the backup has three bases", lambda: self.local_files("base-*")[2:], interval=0.5)
        self.set("RCLONE_BWLIMIT=2k")
        self.operate(VARIABLES + CONFIGURE)
        self.host.run(VARIABLES + CONFIGURE + START)
        until("the copy has begun", lambda: len(self.files()) > 1, interval=0.2)
        self.host.run(f"sudo systemctl kill --signal=KILL {UNIT}")
        require(len(self.files()) < len(self.local_files("*.s*")), "the kill has come too late")
        self.host.run(f"sudo sed -i /RCLONE_BWLIMIT/d {DEFAULTS}")
        return self.with_rclone(LIST).split()[-1].split("/")[0]

    def check_timer(self, history):
        """The timer alone continues the copy, within the time that the page states."""
        mark = self.mark()
        has_mark = (f"{{ {FETCH} }} &>/dev/null\n"
                    "counter backup --commands from-bucket 2>/dev/null | grep -c marks")
        until("the bucket has the mark", timeout=150, interval=5, condition=lambda:
              self.with_rclone(f"HISTORY={history}; ({has_mark}) || true").endswith(str(mark)))
        self.host.run(f"sudo systemctl stop {UNIT}.timer paxos-counter-backup")
        self.require_copy()
        require(self.restored(history) == mark, "the restored cluster lacks the mark")
        stored = self.desk.run("find s3 -type f; grep -rl marks s3 || true")
        require("snap" not in stored and len(stored.split()) == len(self.files()), stored)
        return mark

    def check_deletions(self, history, mark):
        everything = self.files()
        self.restart_backup("--keep 1s")
        until("the backup removes old files", lambda: not self.local_files("base-*")[2:])
        self.host.run("sudo systemctl stop paxos-counter-backup")
        self.require_copy()
        require(everything <= self.files(), "a young file has left the bucket")

        self.set("BUCKET_KEEP=1s")
        everything = self.files()
        newest = self.local_files("base-*")[-1]
        oldest = int(self.local_files("base-*")[0][-25:-5])
        self.host.run(f"sudo cp -p {newest} intact; sudo truncate --size 100 {newest}")
        require(not self.copy() and self.files() == everything, "a damaged folder deletes files")
        # The bucket gets a damaged base, which the next copy must replace.
        self.with_rclone(f"echo damaged | rclone rcat vault:{history}/{Path(newest).name}")
        self.host.run(f"sudo cp -p intact {newest}")
        self.require_copy()
        require(self.files() < everything, "no old file leaves the bucket")

        everything = self.files()
        self.host.run(f"sudo find {FOLDER} -name 'log-*' -delete")
        self.copy()
        lost = {name for name in everything - self.files() if int(name[-26:-6]) > oldest}
        require(not lost, f"a folder without its log deletes {lost}")

        everything = self.files()
        self.host.run(f"sudo find {FOLDER} -type f ! -name follow.json -delete")
        require(not self.copy() and self.files() == everything, "an empty folder deletes files")
        self.host.run(f"sudo find {FOLDER} -type f -delete")
        require(not self.copy(), "an emptied folder goes unnoticed")
        self.restart_backup("")
        until("the backup has a new base", lambda: self.local_files("base-*"), interval=0.2)
        self.require_copy()
        require(everything < self.files(), "a new history deletes the old one")
        require(self.restored(history) == mark, "the old history is damaged")


def check_bucket(hosts, operate, export):
    """The cluster and its continuous backup must run."""
    install_rclone([hosts[0], hosts[-1]])
    bucket = Bucket(hosts, operate)
    server = bucket.in_background(f"""{VARIABLES}mkdir -p s3/$BUCKET
        rclone serve s3 s3 --addr :9000 --auth-key $ACCESS_KEY,$SECRET_KEY &
        cat; kill $!""")
    load = bucket.in_background(f"""cd operator; {export}
        counter torture --cluster peers --clients 1 --until-stdin-closes""")
    with server, load:
        history = bucket.start_and_interrupt()
        mark = bucket.check_timer(history)
        report = load.communicate()[0]
        require("lost 0, doubled 0" in report, report)
        bucket.check_deletions(history, mark)
