"""Turns the help of a program into command lines that use each of its flags and listed values.

Every line has --help after its arguments, so a program parses them and does nothing else.
"""

import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

from deployment import Failed, require

# Tried in this order for an argument whose help lists no values.
SAMPLE_VALUES = ("1", "1s", "100", "1:1", "1a" * 16, "1h", "1MiB", "1=1", "3", "1%")
ARGUMENT = re.compile(r"(?m)^(?= {2}[-<\[]| {6}--)")


def command_lines(program: Path, command: str = "") -> Iterator[str]:
    text = run(program, f"{command} --help").stdout.split("\nExamples:")[0]
    if subcommands := re.search(r"(?s)\nCommands:\n(.*?)\n\n", text):
        for name in re.findall(r"(?m)^  (\S+)", subcommands[1]):
            if name != "help":
                yield from command_lines(program, f"{command} {name}")
        return
    flags: list[list[str]] = []
    positionals: list[list[str]] = []
    end = "--help"
    for entry in ARGUMENT.split(text)[1:]:
        head = re.split(r"\n|  ", entry.strip())[0]
        if "CMD" in head:
            end = "--help -- true"
        elif not head.startswith("-"):
            before = " ".join(values[0] for values in positionals)
            positionals.append(values_of(program, f"{command} {before}", entry))
        elif "--help" not in head:
            flags.append(spellings(program, command, head, entry))
    arguments = flags + positionals
    for index in range(max(map(len, arguments))):
        words = [forms[index] for forms in flags if index < len(forms)]
        words += [values[index % len(values)] for values in positionals]
        line = " ".join([command, *words, end])
        result = run(program, line)
        require(result.returncode == 0, f"{line}: {result.stderr}")
        yield f"{program.name}{line}"


def spellings(program: Path, command: str, head: str, entry: str) -> list[str]:
    """Each name and each value of a flag, at least once."""
    aliases = re.findall(r"\[(?:short )?alias(?:es)?:([^]]*)]", entry)
    names = re.findall(r"--?\w[\w-]*", " ".join([head.split("<")[0], *aliases]))
    if "<" not in head:
        return names
    values = values_of(program, f"{command} {names[0]}", entry)
    count = max(len(names), len(values))
    return [f"{names[at % len(names)]} {values[at % len(values)]}" for at in range(count)]


def values_of(program: Path, before: str, entry: str) -> list[str]:
    """The values that the program lists when it refuses another one, or else a sample value."""
    if ":PORT" in entry:
        return ["127.0.0.1:1"]
    refusal = run(program, f"{before} ? --help").stderr
    if listed := re.search(r"\[possible values: ([^]]*)]", refusal):
        return listed[1].split(", ")
    for value in SAMPLE_VALUES:
        if run(program, f"{before} {value} --help").returncode == 0:
            # Such as `start` in <ID|start>.
            return [value, *re.findall(r"\|([a-z]+)>", entry)]
    raise Failed(f"no sample value fits: {program.name}{before}")


def run(program: Path, line: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run([program, *line.split()], capture_output=True, text=True, check=False)
