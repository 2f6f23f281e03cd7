"""Container images from the files of this machine."""

import re
import shutil
from pathlib import Path

from sandbox import shell

PAUSE = "localhost/pause:1"
FIRST, SECOND = "localhost/paxos-counter:1", "localhost/paxos-counter:2"
# Its nodes have a database, and panic when they increment the counter `panic`. Their program
# lacks `incr` and `get`, so the image has the usual one as `client`.
FAILING = "localhost/paxos-counter:failing"
# What the manifests and the manual use of Debian's image.
BASE_PROGRAMS = ["sh", "tar", "cat", "rm", "sleep"]
BUILDAH = "buildah --storage-driver vfs"


def build_images(program, failing_program):
    """Runs the last stage of the Containerfile with a built program. Returns the archives."""
    recipe = Path("apps/packaging/Containerfile").read_text()
    last_stage = recipe[recipe.rindex("FROM "):]
    base = last_stage.split()[1]
    tools = [shutil.which(name) for name in BASE_PROGRAMS]
    linked = shell(f"ldd {' '.join(tools)} '{program}' '{failing_program}'")
    libraries = set(re.findall(r"(/\S+) \(0x", linked))
    shell(f"""mkdir -p images/base images/build/out images/build/state
              cp --parents --dereference {' '.join([*tools, *libraries])} images/base
              cp '{program}' images/build/out/counter
              cp '{failing_program}' images/failing
              ln -s counter images/build/out/paxos-node""")
    build(base, "FROM scratch\nCOPY base /\nENV PATH=/usr/bin:/bin")
    recipes = {PAUSE: f'FROM {base}\nUSER 65535\nENTRYPOINT ["sleep", "infinity"]'}
    for name in (FIRST, SECOND):
        recipes[name] = f"FROM scratch AS build\nCOPY build /\n{last_stage}LABEL name={name}"
    recipes[FAILING] = (f"FROM {FIRST}\nCOPY failing /usr/bin/counter\n"
                        "COPY build/out/counter /usr/bin/client\nENV STORE=keys FAILS=panic")
    archives = []
    for name, text in recipes.items():
        build(name, text)
        archives.append(Path(f"image-{len(archives)}.tar").resolve())
        shell(f"{BUILDAH} push {name} docker-archive:{archives[-1]}:{name}")
    return archives


def build(name, recipe):
    Path("images/Containerfile").write_text(recipe)
    shell(f"{BUILDAH} build --pull-never --isolation chroot -t {name} images")
