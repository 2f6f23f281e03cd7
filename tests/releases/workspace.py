"""The flags with which rustc finds the libraries that cargo or clippy has built."""

import json
import subprocess
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]

# A subset of the clippy step of .ci/run, so that cargo builds nothing after that step.
# With --examples, the dependencies have the same features as with --all-targets.
CLIPPY = "cargo clippy --workspace --lib --examples MESSAGES -- -D warnings"
BUILD = "cargo test --workspace --no-run MESSAGES"


def output_of(command: list[str], folder: Path) -> str:
    """The standard output of a command. Exits with its error output if it fails."""
    result = subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False)
    if result.returncode != 0:
        raise SystemExit(f"{result.stdout[-4000:]}{result.stderr}\n{command[0]} failed in {folder}")
    return result.stdout


class Workspace:
    """The packages of a cargo workspace, and the files of their libraries."""

    def __init__(self, root: Path, links: bool) -> None:
        """Without `links`, the files have only metadata."""
        line = BUILD if links else CLIPPY
        line = line.replace("MESSAGES", "--message-format=json-render-diagnostics")
        messages = map(json.loads, output_of(line.split(), root).splitlines())
        artifacts = [one for one in messages if one["reason"] == "compiler-artifact"]
        # Build scripts and macros may use a further copy, with fewer features or no optimisation.
        artifacts.sort(key=lambda one: (len(one["features"]), one["profile"]["opt_level"]))
        suffix = ".rlib" if links else ".rmeta"
        self._libraries: dict[str, Path] = {}
        for artifact in artifacts:
            file = Path(artifact["filenames"][0])
            if file.suffix == suffix and {"lib", "rlib"} & set(artifact["target"]["kind"]):
                self._libraries[artifact["package_id"]] = file
            # Clippy also checks the macros of the workspace, which gives only their metadata.
            elif "proc-macro" in artifact["target"]["kind"] and file.suffix != ".rmeta":
                self._libraries[artifact["package_id"]] = file

        command = ["cargo", "metadata", "--format-version=1", "--filter-platform=host-tuple"]
        metadata = json.loads(output_of(command, root))
        self._dependencies = {node["id"]: node["deps"] for node in metadata["resolve"]["nodes"]}
        self._members = {
            package["name"]: package
            for package in metadata["packages"]
            if package["id"] in metadata["workspace_members"]
        }

    def example_flags(self, package: str) -> list[str]:
        """The flags with which rustc finds the crates that an example of a package may use."""
        member = self._members[package]
        own = [
            f"--extern={target['name']}={self._libraries[member['id']]}"
            for target in member["targets"]
            if "lib" in target["kind"]
        ]
        return [*self.dependency_flags(package), *own]

    def dependency_flags(self, package: str) -> list[str]:
        """Like `example_flags`, but without the library of the package itself."""
        folders = sorted({file.parent for file in self._libraries.values()})
        flags = [f"-Ldependency={folder}" for folder in folders]
        for dependency in self._dependencies[self._members[package]["id"]]:
            if library := self._libraries.get(dependency["pkg"]):
                flags.append(f"--extern={dependency['name']}={library}")
        return flags
