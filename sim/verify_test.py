#!/usr/bin/env python3
"""Tests verify.py with histories of the simulator. Usage: verify_test.py SIM [CLASS..]

SIM is the simulator's program. For the class MutantHistories, it must be the one that `mutate sim` builds.
"""

import contextlib
import copy
import io
import json
import os
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

sys.dont_write_bytecode = True
import verify

BASE_SEED = int(os.environ.get("QUORATE_SEED", "1"))
# A test that needs a certain history searches these seeds for it.
SEEDS = [str(BASE_SEED * 1_000_000 + offset) for offset in range(100)]


def export(*arguments):
    """The lines of a run's history, or none if an assertion has ended the run."""
    with tempfile.TemporaryDirectory() as directory:
        file = Path(directory, "history.jsonl")
        subprocess.run([SIM, "--export", file, *arguments], capture_output=True, check=False)
        return [json.loads(line) for line in file.read_bytes().splitlines()]


def is_rejected(lines):
    try:
        verify.verify(lines)
    except verify.Violation:
        return True
    return False


class TamperedHistories(unittest.TestCase):
    """Each test changes one thing in a valid history. `tearDown` requires that it is rejected then."""

    @classmethod
    def setUpClass(cls):
        lines = export("--seed", SEEDS[0])
        header = lines[0]["History"]
        cls.valid = lines[: 1 + header["records"] + header["entries"]]

    def setUp(self):
        self.lines = copy.deepcopy(self.valid)
        self.assertFalse(is_rejected(self.lines))
        self.requests = {call["op"]: call["request"] for call in self.bodies("Invoke")}

    def tearDown(self):
        entries = len(self.bodies("Entry"))
        self.lines[0]["History"].update(entries=entries, records=len(self.lines) - 1 - entries)
        self.assertTrue(is_rejected(self.lines))

    def bodies(self, kind):
        return [line[kind] for line in self.lines if kind in line]

    def responses(self, kind):
        """The operation and the fields of each successful response of a kind."""
        done = [body for body in self.bodies("Return") if "Ok" in body["outcome"]]
        pairs = [(body["op"], body["outcome"]["Ok"]["response"].get(kind)) for body in done]
        return [(op, fields) for op, fields in pairs if fields]

    def line_of(self, kind, op):
        bodies = (line.get(kind, {}) for line in self.lines)
        is_of_op = (body.get("op") == op or body.get("step") == {"Operation": op} for body in bodies)
        return list(is_of_op).index(True)

    def take_operation(self, op):
        return [self.lines.pop(self.line_of(kind, op)) for kind in ("Invoke", "Return")]

    def deliveries(self):
        """The lines with events, of watches that deliver events again later."""
        lines = [line for line in self.lines if "Events" in line.get("Delivered", {}).get("delivery", "")]
        last = {line["Delivered"]["watch"]: line for line in lines}
        return [line for line in lines if line is not last[line["Delivered"]["watch"]]]

    def test_a_changed_value_is_rejected(self):
        next(fields for _, fields in self.responses("Range") if fields["kvs"])["kvs"][0]["value"] += "x"

    def test_a_changed_revision_is_rejected(self):
        self.responses("Put")[0][1]["revision"] += 1

    def test_a_lost_write_is_rejected(self):
        del self.lines[self.line_of("Entry", self.responses("Put")[-1][0])]

    def test_a_doubled_write_is_rejected(self):
        self.lines.append(self.lines[self.line_of("Entry", self.responses("Put")[0][0])])

    def test_swapped_writes_are_rejected(self):
        first, second = (self.line_of("Entry", op) for op, _ in self.responses("Put")[:2])
        self.lines[first], self.lines[second] = self.lines[second], self.lines[first]

    def test_a_rejected_write_in_the_log_is_rejected(self):
        line = self.lines[self.line_of("Return", self.responses("Put")[0][0])]
        line["Return"]["outcome"] = {"Refused": {"Other": "NoLeader"}}

    def test_a_stale_read_is_rejected(self):
        reads = (op for op, _ in self.responses("Range"))
        moved = self.take_operation(next(op for op in reads if not verify.is_serializable(self.requests[op])))
        end = len(self.lines) - len(self.bodies("Entry"))
        self.lines[end:end] = moved

    def test_a_read_from_the_future_is_rejected(self):
        self.lines[1:1] = self.take_operation(self.responses("Range")[-1][0])

    def test_a_missing_watch_event_is_rejected(self):
        self.lines.remove(self.deliveries()[0])

    def test_a_doubled_watch_event_is_rejected(self):
        line = self.deliveries()[0]
        self.lines.insert(self.lines.index(line), line)


class RealHistories(unittest.TestCase):
    def test_correct_runs_are_valid(self):
        for seed in SEEDS[:4]:
            self.assertGreater(verify.verify(export("--seed", seed)), 100)

    def test_a_cut_file_is_unreadable_and_not_valid(self):
        lines = export("--seed", SEEDS[0])
        for count in (0, len(lines) - 1):
            with tempfile.NamedTemporaryFile("w") as file, contextlib.redirect_stderr(io.StringIO()):
                print(*map(json.dumps, lines[:count]), sep="\n", end="", file=file, flush=True)
                self.assertEqual(verify.main([file.name]), 2)


class MutantHistories(unittest.TestCase):
    def test_histories_of_mutants_are_rejected(self):
        for mutant in ("UnknownAsFailed", "FutureWatchStartsNow"):
            # This check would end the run before a client has the wrong response.
            options = ("--mutant", mutant, "--without-checker", "Requests")
            histories = (export("--seed", seed, *options) for seed in SEEDS)
            self.assertTrue(any(lines and is_rejected(lines) for lines in histories), mutant)


if __name__ == "__main__":
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    SIM = sys.argv.pop(1)
    print(f"to repeat these tests, set QUORATE_SEED={BASE_SEED}", flush=True)
    unittest.main()
