"""Builds the programs of a release from git history, and those of this tree."""

import subprocess
import tempfile
from pathlib import Path

from deployment import APPS, require

ROOT = Path(__file__).resolve().parents[2]
PROGRAMS = (*APPS, "leadership")


def of_release(commit: str) -> Path:
    """The folder with the programs of a release. They are built once."""
    folder = ROOT / "target" / "releases" / commit / "bin"
    if all((folder / name).is_file() for name in PROGRAMS):
        return folder
    archive = subprocess.run(["git", "archive", commit], cwd=ROOT, capture_output=True, check=False)
    require(archive.returncode == 0, f"git has no commit {commit}: try git fetch --unshallow")
    folder.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=folder.parent) as sources:
        subprocess.run(["tar", "-x"], cwd=sources, input=archive.stdout, check=True)
        built = of_tree(Path(sources))
        for name in PROGRAMS:
            (built / name).replace(folder / name)
    return folder


def of_tree(sources: Path = ROOT) -> Path:
    line = ["cargo", "build", "--locked", "--workspace", "--target-dir", "target"]
    line += [f"--bin={name}" for name in PROGRAMS]
    result = subprocess.run(line, cwd=sources, check=False)
    require(result.returncode == 0, f"the build in {sources} failed")
    return sources / "target" / "debug"


def prebuilt(folder: str) -> Path:
    for name in APPS:
        require((Path(folder) / name).is_file(), f"there is no program {name} in {folder}")
    return Path(folder).resolve()
