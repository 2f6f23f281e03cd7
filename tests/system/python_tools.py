"""The Python packages that some tests need. They are installed into target/ at their first use."""

import os
import subprocess
import sys
from pathlib import Path

PACKAGES = [
    "kubernetes-validate==1.37.0",
    "openapi-python-client==0.29.1",
    "openapi-spec-validator==0.9.0",
    "schemathesis==4.32.5",
]
FOLDER = Path(__file__).resolve().parents[2] / "target/python-tools"


def restart_with_tools():
    """Runs this script again with the packages, unless it has them already."""
    if Path(sys.prefix) == FOLDER:
        return
    python, installed = FOLDER / "bin/python", FOLDER / "installed"
    if not installed.exists() or installed.read_text().split() != PACKAGES:
        subprocess.run([sys.executable, "-m", "venv", FOLDER], check=True)
        subprocess.run([python, "-m", "pip", "install", "-q", "--no-compile",
                        "--disable-pip-version-check", *PACKAGES], check=True)
        installed.write_text("\n".join(PACKAGES))
    os.environ["PATH"] = f"{FOLDER / 'bin'}:{os.environ['PATH']}"
    os.execv(python, [python, *sys.argv])
