"""Builds the programs of a release from git history, and those of this tree."""

import subprocess
import tempfile
from pathlib import Path

from deployment import require

ROOT = Path(__file__).resolve().parents[2]
RELEASE_BUILDS = ROOT / "target" / "releases"
APPS = ("counter", "lock", "chat", "disk_kv", "sql")
# The apps that an early release lacks.
MISSING = {"24bdc03": ("disk_kv", "sql"), "056cc99": ("disk_kv", "sql"), "494ae4f": ("sql",)}
# Stands for this tree in the place of a commit.
TREE = "new"
# A test program with commands that fail, and the releases in which none did.
FAILING_COUNTER = "disk-counter"
WITHOUT_DROPS = ("24bdc03", "056cc99", "494ae4f", "56dd466")


def apps(commit: str) -> list[str]:
    return [app for app in APPS if app not in MISSING.get(commit, ())]


def names(commit: str) -> list[str]:
    return [*apps(commit), "leadership", *([] if commit in WITHOUT_DROPS else [FAILING_COUNTER])]


def folder_of(commit: str, prebuilt: Path | None) -> Path:
    """The folder with the programs of a commit. Builds them unless they are prebuilt."""
    if prebuilt is None:
        return of_tree(ROOT, TREE) if commit == TREE else of_release(commit)
    for app in apps(commit):
        require((prebuilt / app).is_file(), f"there is no program {app} in {prebuilt}")
    return prebuilt.resolve()


def file_of(commit: str, path: str) -> str:
    line = ["git", "show", f"{commit}:{path}"]
    shown = subprocess.run(line, cwd=ROOT, capture_output=True, text=True, check=False)
    require(shown.returncode == 0, f"git has no {path} in {commit}: try git fetch --unshallow")
    return shown.stdout


def program_of(commit: str, name: str) -> Path:
    """One program of a release. Builds them all unless it exists."""
    program = RELEASE_BUILDS / commit / "bin" / name
    return program if program.is_file() else of_release(commit) / name


def of_release(commit: str) -> Path:
    """The folder with the programs of a release. They are built once."""
    folder = RELEASE_BUILDS / commit / "bin"
    if all((folder / name).is_file() for name in names(commit)):
        return folder
    archive = subprocess.run(["git", "archive", commit], cwd=ROOT, capture_output=True, check=False)
    require(archive.returncode == 0, f"git has no commit {commit}: try git fetch --unshallow")
    folder.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=folder.parent) as sources:
        subprocess.run(["tar", "-x"], cwd=sources, input=archive.stdout, check=True)
        built = of_tree(Path(sources), commit)
        for name in names(commit):
            (built / name).replace(folder / name)
    return folder


def of_tree(sources: Path, commit: str) -> Path:
    line = ["cargo", "build", "--locked", "--workspace", "--target-dir", "target"]
    line += ["--profile=test"]
    line += [f"--bin={name}" for name in names(commit)]
    result = subprocess.run(line, cwd=sources, check=False)
    require(result.returncode == 0, f"the build in {sources} failed")
    return sources / "target" / "debug"
