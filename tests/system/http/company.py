"""Certificates and revocation lists from `openssl`, as the authority of a company issues them."""

import re
import time

from web import openssl

P256 = "ec -pkeyopt ec_paramgen_curve:P-256"
AUTHORITY = ("-addext basicConstraints=critical,CA:true "
             "-addext keyUsage=critical,keyCertSign,cRLSign")
SIGNER = ("[ca]\ndefault_ca=it\n[it]\ndatabase=index\ncrlnumber=number\ndefault_md=sha256\n"
          "serial=serial\ncopy_extensions=copy\npolicy=names\n[names]\ncommonName=supplied\n")


class Company:
    """Has the authority `root` from the start."""

    def __init__(self, cluster):
        self.cluster, self.folder, self.issuers = cluster, cluster.folder / "company", {}
        self.identity = re.search(r'^cluster = "(\w+)"', cluster.file.read_text(), re.M)[1]
        self.folder.mkdir()
        (self.folder / "signer.cnf").write_text(SIGNER)
        (self.folder / "number").write_text("01\n")
        self.issue("root", None, "rsa:2048", 400, AUTHORITY)

    def authority(self, name, issuer):
        self.issue(name, issuer, P256, 400, AUTHORITY)

    def old_authority(self, name: str, issuer: str, days: int) -> None:
        """It was issued a year ago, and has this many days left."""
        self.issuers[name] = issuer
        began = time.strftime("%Y%m%d%H%M%SZ", time.gmtime(time.time() - 365 * 86400))
        (self.folder / "index").write_text("")
        openssl(self.folder, f"req -new -config /dev/null -subj /CN={name} -noenc -newkey {P256} "
                             f"-keyout {name}.key -out {name}.csr {AUTHORITY}")
        openssl(self.folder, f"ca -config signer.cnf -cert {issuer}.pem -keyfile {issuer}.key "
                             f"-batch -notext -rand_serial -outdir . -startdate {began} "
                             f"-days {days} -in {name}.csr -out {name}.pem")

    def fill(self, name, issuer, key=P256, host="IP:127.0.0.1"):
        """Writes the folder of a node, such as `node-1`, or of a client. Returns its path."""
        names, usage = f"URI:paxos://{self.identity}/client/{name}", "clientAuth"
        if name.startswith("node-"):
            node, usage = name.removeprefix("node-"), "serverAuth,clientAuth"
            names = (f"URI:paxos://{self.identity}/peer/{node},"
                     f"DNS:peer-{node}.{self.identity}.paxos.internal,{host}")
        self.issue(name, issuer, key, 400,
                   f"-addext subjectAltName={names} -addext extendedKeyUsage={usage}")
        chain = [name]
        while self.issuers[chain[-1]] != "root":
            chain.append(self.issuers[chain[-1]])
        home = self.cluster.folder / name
        home.mkdir(exist_ok=True)
        (home / "key.pem").touch(0o600)
        (home / "key.pem").write_text((self.folder / f"{name}.key").read_text())
        (home / "cert.pem").write_text("".join(self.pem(it) for it in chain))
        (home / "ca.pem").write_text(self.pem("root"))
        return home

    def revocations(self, issuer, *revoked):
        """A new list with only these certificates."""
        (self.folder / "index").write_text("")
        signer = f"ca -config signer.cnf -cert {issuer}.pem -keyfile {issuer}.key"
        for name in revoked:
            openssl(self.folder, f"{signer} -revoke {name}.pem")
        openssl(self.folder, f"{signer} -gencrl -crldays 90 -out list.pem")
        return self.pem("list")

    def pem(self, name):
        return (self.folder / f"{name}.pem").read_text()

    def issue(self, name, issuer, key, days, extensions):
        self.issuers[name] = issuer
        signer = f"-CA {issuer}.pem -CAkey {issuer}.key" if issuer else ""
        openssl(self.folder, f"req -x509 -config /dev/null -subj /CN={name} -noenc -newkey {key} "
                             f"-days {days} -keyout {name}.key -out {name}.pem {signer} "
                             f"{extensions}")
