"""Validates the Kubernetes manifests. Runs the released one with today's Containerfile and
program, without either system. tests/system/kubernetes runs today's manifests."""

import re
import shlex
import subprocess
from pathlib import Path

import kubernetes_validate
import yaml
from hosts import USER, released
from nodes import require, until

REPOSITORY = Path(__file__).resolve().parents[3]
PACKAGING = REPOSITORY / "apps/packaging"
# Stores the files of `kubectl create secret generic NAME --from-file FOLDER`.
KUBECTL = 'kubectl() { mkdir -p secrets; cp -r "$6" "secrets/$4"; }\n'


def pod_template():
    for manifest in PACKAGING.glob("kubernetes*.yaml"):
        documents = list(yaml.safe_load_all(manifest.read_text()))
        services = [one["metadata"]["name"] for one in documents if one["kind"] == "Service"]
        for document in documents:
            kubernetes_validate.validate(document, "1.31", strict=True)
            if document["kind"] == "StatefulSet":
                require(document["spec"]["serviceName"] in services, f"{manifest} lacks a Service")
    documents = yaml.safe_load_all(released("apps/packaging/kubernetes.yaml"))
    return next(it for it in documents if it["kind"] == "StatefulSet")["spec"]["template"]["spec"]


def environment(container, number):
    """The command `env` with the variables of the image and of a container."""
    lines = re.findall(r"^ENV (.*)", (PACKAGING / "Containerfile").read_text(), re.M)
    values = dict(pair.split("=") for line in lines for pair in line.split())
    for variable in container["env"]:
        value = variable.get("value", str(number))
        values[variable["name"]] = re.sub(r"\$\((\w+)\)", lambda name: values[name[1]], value)
    return shlex.join(["env", *(f"{name}={value}" for name, value in values.items())])


def mount_volumes(host, pod, secrets):
    """Creates the volumes of a pod as folders, with the owners and modes that Kubernetes gives."""
    group = pod["securityContext"]["fsGroup"]
    containers = pod["initContainers"] + pod["containers"]
    mounts = {it["name"]: it["mountPath"] for one in containers for it in one["volumeMounts"]}
    host.as_root(f"install -d -g {group} -m 2775 {mounts['data']}")
    for volume in pod["volumes"]:
        whole = volume.get("projected") or volume["secret"]
        parts = [part for source in whole.get("sources", []) for part in source.values()]
        for part in parts or [whole]:
            files = secrets / (part.get("name") or part["secretName"])
            everything = [{"key": file.name, "path": file.name} for file in files.iterdir()]
            for item in part.get("items", everything):
                if part.get("optional") and not (files / item["key"]).exists():
                    continue
                target = host.root / mounts[volume["name"]].lstrip("/") / item["path"]
                subprocess.run(["install", "-D", f"-g{group}", f"-m{whole['defaultMode']:o}",
                                files / item["key"], target], check=True)


def check_pods(hosts):
    pod = pod_template()
    [init], [node] = pod["initContainers"], pod["containers"]
    user = str(pod["securityContext"]["runAsUser"])
    page = released("docs/operate/kubernetes.md")
    create, store, *_ = re.findall(r"^```sh\n(.*?)^```", page, re.M | re.S)
    hosts[0].run(KUBECTL + create + store)
    hosts[0].run("mkdir secrets/counter-settings\n"
                 "echo 'priority = 1' > secrets/counter-settings/node-1.toml")
    names = "".join(f"10.0.0.{n} counter-{n}.counter counter-https\n" for n in (1, 2, 3))

    def start(number):
        return (f"{environment(init, number)} {shlex.join(init['command'])}\n"
                f"exec {environment(node, number)} counter")

    def spawn(number):
        arguments = shlex.join([*node["args"], "--until-stdin-closes"])
        line = hosts[number - 1].command(f"{start(number)} {arguments}", user)
        return subprocess.Popen(line, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL,
                                stderr=subprocess.DEVNULL)

    def stop(process):
        process.stdin.close()
        require(process.wait() == 0, "a node did not stop in order")

    processes = []
    for number, host in enumerate(hosts, 1):
        host.as_root(f"printf '{names}' >>/etc/hosts")
        mount_volumes(host, pod, hosts[0].home / "secrets")
        processes.append(spawn(number))
    ports = {port["name"]: port["containerPort"] for port in node["ports"]}
    for number in (1, 2, 3):
        for kind in ("startup", "liveness", "readiness"):
            probe = node[f"{kind}Probe"]["httpGet"]
            url = f"{probe['scheme']}://10.0.0.{number}:{ports[probe['port']]}{probe['path']}"
            script = f"curl -sk {url} || true"
            until(f"{url} passes", lambda it=script: '"ok"' in hosts[0].run(it), interval=0.2)
    require(hosts[0].run("counter incr pods --cluster my-cluster/cluster.toml --timeout 60") == "1",
            "a client cannot call the pods")
    answer = hosts[0].run("cd my-cluster/client; "
                          "curl -sS --cacert ca.pem --cert cert.pem --key key.pem "
                          "https://counter-https:8400/v1/counters/pods", USER)
    require('"value":1' in answer, answer)
    status = hosts[0].run("counter status --cluster my-cluster/cluster.toml")
    require("node 1 has priority 1" in status, status)

    stop(processes.pop())
    hosts[2].as_root("rm -r /var/lib/paxos/data /first-data/*")
    refusal = hosts[2].run(f"{start(3)} serve", user, code=78)
    require("/var/lib/paxos/data" in refusal, refusal)
    processes.append(spawn(3))
    check = ("counter status --check --cluster my-cluster/cluster.toml &>/dev/null"
             " && echo yes || true")
    until("node 3 has rejoined", lambda: hosts[0].run(check) == "yes", interval=0.2)
    for process in processes:
        stop(process)
