"""nginx and HAProxy with the recipes of apps/packaging, in front of three nodes."""

import os
import re
import secrets
import signal
import subprocess
from contextlib import contextmanager, suppress
from pathlib import Path

from nodes import FileCluster, free_addresses, require_command, until
from web import call, openssl, serve_https, trusting

REPOSITORY = Path(__file__).resolve().parents[3]
ALLOWED_ORIGIN = "https://app.example.org"

NGINX_FRAME = """
daemon off;
pid nginx.pid;
events {{}}
http {{
    access_log off;
    {temporary}
    {recipe}
}}
"""


def blocks(language, page="security.md"):
    """The code blocks of a page, by default of the one that describes proxies."""
    text = (REPOSITORY / "docs/operate" / page).read_text()
    return "".join(re.findall(rf"^```{language}\n(.*?)^```", text, re.M | re.S))


class Site:
    """The public side of a cluster."""

    def __init__(self, cluster, first_node, has_tls):
        self.cluster, self.has_tls, folder = cluster, has_tls, cluster.folder
        self.address, self.token = free_addresses(1)[0], secrets.token_hex(32)
        self.upstreams = cluster.http | ({1: first_node} if first_node else {})
        self.origin = f"https://{self.address}"
        openssl(folder, "req -x509 -subj /CN=site -addext subjectAltName=IP:127.0.0.1 -noenc "
                        "-addext keyUsage=keyCertSign,digitalSignature "
                        "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -keyout key -out cert")
        (folder / "site.pem").write_text("".join((folder / it).read_text()
                                                 for it in ("cert", "key")))
        self.context = trusting(folder / "cert")
        settings = blocks("toml")
        for home in cluster.node_folders.values():
            (home / "settings.toml").write_text(settings.replace("https://example.org",
                                                                 self.origin))
            (home / "http-token").touch(0o600)
            (home / "http-token").write_text(self.token)
        if has_tls:
            serve_https(cluster)
            lines = blocks("text", "offline-authority.md")
            cluster.run(*re.search(r"^counter (certs .* --names .*)", lines, re.M)[1].split())
            (folder / "trusted.pem").write_text((folder / "ca/ca.pem").read_text())

    def call(self, request, body=None, **headers):
        """Sends a request below the path of the recipes, with the token."""
        headers.setdefault("Authorization", f"Bearer {self.token}")
        return call(self.address, request.replace(" ", " /counter"), self.context, body, **headers)

    def recipe(self, name):
        text = (REPOSITORY / "apps/packaging" / name).read_text()
        if self.has_tls:
            text = re.sub(r"proxy_pass .*\n", blocks("nginx"), text)
            text = re.sub(r"default-server .*\n", lambda it: it[0] + blocks("haproxy"), text)
            text = text.replace("/etc/counter/ca.pem", f"{self.cluster.folder}/trusted.pem")
        text = text.replace("/etc/ssl/private/example.org.pem", f"{self.cluster.folder}/site.pem")
        text = re.sub(r":?\b443\b", self.address, text)
        for node, address in self.upstreams.items():
            text = text.replace(f"127.0.0.1:840{node}", address)
        return text

    def command(self, proxy):
        folder = self.cluster.folder
        file = folder / "proxy.conf"
        if proxy == "haproxy":
            file.write_text(self.recipe("haproxy.cfg"))
            return ["haproxy", "-db", "-f", file]
        kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
        temporary = " ".join(f"{kind}_temp_path {kind};" for kind in kinds)
        file.write_text(NGINX_FRAME.format(temporary=temporary, recipe=self.recipe("nginx.conf")))
        return ["nginx", "-p", folder, "-e", "stderr", "-c", file]

    def is_ready(self):
        with suppress(OSError):
            return self.call("GET /readyz").status == 200
        return False


@contextmanager
def site_of(binary, folder, proxy, first_node=None, has_tls=False, prepare=None):
    """With `first_node`, the proxy calls that address in place of node 1. With `has_tls`, it calls
    the nodes with TLS. `prepare` gets the cluster before it starts."""
    require_command("openssl", "openssl")
    require_command(proxy, proxy)
    folder.mkdir()
    site = Site(FileCluster(binary, folder, http=True), first_node, has_tls)
    if prepare:
        prepare(site.cluster)
    with open(folder / "proxy.log", "wb") as log:
        try:
            site.cluster.start(*site.cluster.nodes)
            site.cluster.leader()
            process = subprocess.Popen(site.command(proxy), stdout=log, stderr=log,
                                       start_new_session=True)
            try:
                until(f"{proxy} answers", site.is_ready)
                yield site
            finally:
                os.killpg(process.pid, signal.SIGKILL)
                process.wait()
        finally:
            site.cluster.close()
