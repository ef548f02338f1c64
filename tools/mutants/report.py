"""Counts the results of `cargo mutants`, and fails if a mutant has survived that accepted.txt does not list.

Usage: python3 tools/mutants/report.py target/mutants.out
"""

import re
import sys
from collections import Counter
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
ACCEPTED = ROOT / "tools/mutants/accepted.txt"
# The files in which cargo-mutants lists its results, and what they mean.
OUTCOMES = {"caught": "fail a test", "timeout": "hang", "unviable": "do not compile", "missed": "survive"}
CODE_CHARACTERS = 50


def stable_name(mutant: str) -> str:
    """Replaces the line and column, which change with every edit above them, by the code that stands there."""
    match = re.fullmatch(r"(.+?):(\d+):(\d+): (.+)", mutant)
    assert match, f"cargo-mutants has named a mutant in a new way: {mutant}"
    path, line, column, change = match.groups()
    code = (ROOT / path).read_text(encoding="utf-8").splitlines()[int(line) - 1][int(column) - 1 :]
    return f"{path}: {change}: {code[:CODE_CHARACTERS]}".rstrip()


def main(results: Path) -> int:
    mutants = {outcome: (results / f"{outcome}.txt").read_text(encoding="utf-8").splitlines() for outcome in OUTCOMES}
    for outcome, meaning in OUTCOMES.items():
        print(f"{len(mutants[outcome]):5} {meaning}")

    # Two mutants may have one name, and a line accepts only one of them.
    accepted = Counter(ACCEPTED.read_text(encoding="utf-8").splitlines())
    new = Counter(map(stable_name, mutants["missed"])) - accepted
    if new:
        print(f"\nAdd a test for each of these, or add its line below a reason in {ACCEPTED.relative_to(ROOT)}:")
        print(*new.elements(), sep="\n")
    return 1 if new else 0


if __name__ == "__main__":
    sys.exit(main(Path(sys.argv[1])) if len(sys.argv) == 2 else __doc__)
