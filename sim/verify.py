#!/usr/bin/env python3
"""Verifies a history that `sim --export FILE` has written. Usage: verify.py FILE

This program shares no code with Quorate and needs only Python's standard library. The order of the log in
the file is a witness: it is checked, not trusted, and it saves the search for an order.

1. The log is replayed through a model of etcd's API. Each response must equal that of the model.
2. Each operation gets the earliest place in the log that its response allows. This place must not be before
   that of any operation that had returned when it was called.
3. Each watch must deliver a prefix of the changes that it requested.

A *place* is a number of replayed entries. The *time* of a record is its position in the file.
Exit code: 0 valid, 1 violation, 2 unreadable file. docs/testing/reports.md describes the format.
"""

import json
import operator
import sys
from bisect import bisect_left, bisect_right, insort
from collections import defaultdict
from types import SimpleNamespace

RELATIONS = {"Equal": operator.eq, "NotEqual": operator.ne, "Greater": operator.gt, "Less": operator.lt}
TARGETS = {name: name.lower() for name in ("Key", "Value", "Version", "Lease")}
TARGETS.update(Create="create_revision", Mod="mod_revision")
ORDERS = {"Key": ("Key", "None"), "CreatedFirst": ("Create", "Ascend"), "CreatedLast": ("Create", "Descend")}


class Violation(Exception):
    """The history breaks a guarantee."""


class Refused(Exception):
    """The model rejects a request with this error."""


def require(condition, op, text):
    if not condition:
        raise Violation(f"operation {op.id} {text}")


def split(value):
    """The name and the fields of an enum's variant."""
    return (value, None) if isinstance(value, str) else next(iter(value.items()))


def contains(keys, key):
    end = keys["end"]
    return key == keys["key"] if end is None else keys["key"] <= key and (end == "" or key < end)


def kinds(request):
    """The kinds of a request and of all requests inside it."""
    kind, body = split(request)
    inner = body["success"] + body["failure"] if kind == "Txn" else []
    return [kind] + [nested for request in inner for nested in kinds(request)]


def is_logged(request):
    return any(kind != "Range" for kind in kinds(request)[1 if "Txn" in request else 0 :])


def is_serializable(request):
    reads = request["Txn"]["success"] + request["Txn"]["failure"] if "Txn" in request else [request]
    return all("Range" in read and read["Range"]["serializable"] for read in reads)


class Versions:
    """Values by name, with their past."""

    def __init__(self):
        self.names, self.times, self.values = [], defaultdict(list), defaultdict(list)

    def set(self, name, time, value):
        if name not in self.times:
            insort(self.names, name)
        self.times[name].append(time)
        self.values[name].append(value)

    def get(self, name, time):
        count = bisect_right(self.times.get(name, []), time)
        return self.values[name][count - 1] if count else None


class Model:
    """The store at every place of the log."""

    def __init__(self):
        self.keys, self.leases = Versions(), Versions()  # by revision; by place
        self.revisions, self.floors = [1], [-1]  # the revision and the compact revision at each place
        self.events = []  # (revision, key, key-value or None), in order
        self.lease_keys = defaultdict(set)
        self.bumps = []  # the revision after each recovery from a lost quorum

    def scan(self, keys, revision):
        names, found = self.keys.names, {}
        for position in range(bisect_left(names, keys["key"]), len(names)):
            if not contains(keys, names[position]):
                break
            found[names[position]] = self.keys.get(names[position], revision)
        return found

    def append(self, changes=(), floor=None, raised=0):
        revision = self.revisions[-1] + bool(changes) + raised
        for key, new in changes:
            old = self.keys.get(key, revision)
            self.lease_keys[old["lease"] if old else 0].discard(key)
            self.lease_keys[new["lease"] if new else 0].add(key)
            self.keys.set(key, revision, new)
            self.events.append((revision, key, new))
        if raised:
            self.bumps.append(floor := revision)
        self.revisions.append(revision)
        self.floors.append(self.floors[-1] if floor is None else floor)


class Execution:
    """One request at one place. Its changes are kept apart from the model."""

    def __init__(self, model, place):
        self.model, self.place, self.changes, self.leases, self.floor = model, place, [], {}, None
        self.at, self.compacted = model.revisions[place], model.floors[place]

    def outcome(self, request):
        try:
            return {"Ok": self.run(request)}
        except Refused as error:
            self.changes, self.leases = [], {}
            return {"Refused": str(error)}

    def run(self, request):
        kind, body = split(request)
        fields = getattr(self, kind)(body)
        return {kind: {"revision": self.at + bool(self.changes), **fields}}

    def refuse(self, condition, error):
        if condition:
            raise Refused(error)

    def live(self, keys, revision=0):
        found = self.model.scan(keys, revision or self.at)
        found.update((key, kv) for key, kv in self.changes if not revision and contains(keys, key))
        return [found[key] for key in sorted(found) if found[key]]

    def Range(self, read):
        self.refuse(read["revision"] > self.at, "FutureRevision")
        self.refuse(0 < read["revision"] < self.compacted, "Compacted")
        kvs = self.live(read["keys"], max(read["revision"], 0))
        count, limit = len(kvs), read["limit"] if read["limit"] > 0 else len(kvs)
        target, order = read["sort"] or ORDERS[read["order"]]
        bounds = [(of, read[f"min_{of}"], read[f"max_{of}"]) for of in ("create_revision", "mod_revision")]
        if order == "None" and not any(low or high for _, low, high in bounds):
            kvs = kvs[: limit + 1]  # etcd reads no more than these
        for field, low, high in bounds:
            kvs = [kv for kv in kvs if low <= kv[field] and (not high or kv[field] <= high)]
        kvs = [] if read["count_only"] else kvs
        kvs.sort(key=lambda kv: kv[TARGETS[target]], reverse=order == "Descend")
        # Unless it sorts by value, etcd reads keys from its index, which does not have the lease.
        blank = {"value": "", **({} if target == "Value" else {"lease": 0})} if read["keys_only"] else {}
        return {"kvs": [{**kv, **blank} for kv in kvs[:limit]], "more": len(kvs) > limit, "count": count}

    def Put(self, put):
        key, keeps = put["key"], put["ignore_value"] or put["ignore_lease"]
        self.refuse(put["lease"] and not self.model.leases.get(put["lease"], self.place), "LeaseNotFound")
        self.refuse(keeps and not self.model.keys.get(key, self.at), "KeyNotFound")
        old = dict(self.changes).get(key, self.model.keys.get(key, self.at))
        new = {
            "key": key,
            "create_revision": old["create_revision"] if old else self.at + 1,
            "mod_revision": self.at + 1,
            "version": old["version"] + 1 if old else 1,
            "value": (old if old and put["ignore_value"] else put)["value"],
            "lease": (old if old and put["ignore_lease"] else put)["lease"],
        }
        self.changes.append((key, new))
        return {"prev_kv": old if put["prev_kv"] else None}

    def DeleteRange(self, delete):
        gone = self.live(delete["keys"])
        self.changes.extend((kv["key"], None) for kv in gone)
        return {"deleted": len(gone), "prev_kvs": gone if delete["prev_kv"] else []}

    def Txn(self, txn):
        succeeded = all(self.holds(compare) for compare in txn["compare"])
        branch = txn["success" if succeeded else "failure"]
        return {"succeeded": succeeded, "responses": [self.run(request) for request in branch]}

    def holds(self, compare):
        """Compares with the state before the request. A missing key has zeros, and no value."""
        (target, operand), relation = split(compare["target"]), RELATIONS[compare["relation"]]
        kvs = self.live(compare["keys"], self.at)
        if target == "Value":
            return bool(kvs) and all(relation(kv["value"], operand) for kv in kvs)
        return all(relation(number, operand) for number in [kv[TARGETS[target]] for kv in kvs] or [0])

    def Compact(self, compact):
        self.refuse(compact["revision"] <= self.compacted, "Compacted")
        self.refuse(compact["revision"] > self.at, "FutureRevision")
        self.floor = compact["revision"]
        return {}

    def LeaseGrant(self, grant):
        self.refuse(self.model.leases.get(grant["lease"], self.place), "LeaseExists")
        self.leases[grant["lease"]] = True
        return {"ttl_s": grant["ttl_s"]}

    def LeaseRevoke(self, revoke):
        self.refuse(not self.model.leases.get(revoke["lease"], self.place), "LeaseNotFound")
        self.leases[revoke["lease"]] = False
        self.changes.extend((key, None) for key in sorted(self.model.lease_keys[revoke["lease"]]))
        return {}


def comparable(outcome, depth=0):
    """etcd leaves out the revision of a nested txn."""
    kind, body = split(outcome)
    if kind == "Ok":
        return {kind: comparable(body)}
    if kind != "Txn":
        return outcome
    responses = [comparable(response, depth + 1) for response in body["responses"]]
    return {kind: {**body, "revision": 0 if depth else body["revision"], "responses": responses}}


def gather(records):
    """The operations by id, and the calls, returns and connections in the order of time."""
    ops, moments = {}, []
    for time, (kind, body) in enumerate(map(split, records)):
        if kind == "Invoke":
            op = SimpleNamespace(id=body["op"], client=body["client"], request=body["request"], called=time)
            op.returned, op.outcome, op.place, op.deliveries = None, None, None, []
            require(ops.setdefault(op.id, op) is op, op, "is called twice")
            moments.append(("call", op))
        elif kind == "Return" and body["outcome"] != "Unknown":
            op, (result, fields) = ops[body["op"]], split(body["outcome"])
            require(op.returned is None, op, "returns twice")
            op.returned = time
            op.outcome = {result: fields["response"] if result == "Ok" else split(fields)[0]}
            moments.append(("return", op))
        elif kind == "Delivered":
            ops[body["watch"]].deliveries.append((time, body["delivery"]))
        elif kind == "Attached":
            moments.append(("attach", body["client"]))
    return ops, moments


def replay(ops, entries):
    """Returns the model, and for each place the time of the latest call of all entries before it."""
    model, calls, no_space = Model(), [-1], False
    for place, entry in enumerate(entries):
        (kind, value), execution = split(entry["step"]), Execution(model, place)
        calls.append(max(calls[-1], ops[value].called if kind == "Operation" else -1))
        if kind == "NoSpace":
            no_space = value
        elif kind == "Expired":
            execution.outcome({"LeaseRevoke": {"lease": value}})
        elif kind == "Operation":
            op = ops[value]
            require(op.place is None, op, "is in the log twice")
            require(is_logged(op.request), op, "only reads, but is in the log")
            op.place, is_full = place + 1, no_space and {"Put", "LeaseGrant"} & set(kinds(op.request))
            expected = {"Refused": "Other"} if is_full else execution.outcome(op.request)
            is_equal = op.outcome is None or comparable(op.outcome) == comparable(expected)
            require(is_equal, op, f"returned {op.outcome}, but entry {entry['index']} gives {expected}")
        for lease, exists in execution.leases.items():
            model.leases.set(lease, place + 1, exists)
        model.append(execution.changes, execution.floor, value if kind == "Bumped" else 0)
    return model, calls


def place_of(op, earliest, model, calls):
    """The earliest place from `earliest` on at which an operation outside the log has its outcome."""
    result, response = split(op.outcome)
    places = range(earliest, bisect_left(calls, op.returned))
    if result == "Ok":
        require(not is_logged(op.request), op, "was acknowledged, but is not in the log")
        # A later place with the same revision differs only by compactions, so only the first can fit.
        first = bisect_left(model.revisions, split(response)[1]["revision"])
        places = range(max(earliest, first), places.stop)[:1]
    for place in places:
        if comparable(Execution(model, place).outcome(op.request)) == comparable(op.outcome):
            return place
    raise Violation(f"operation {op.id} returned {op.outcome}, which was not true at any time of its call")


def check_real_time(moments, model, calls):
    bound = 0  # the latest place of the operations that have returned
    sessions = {}  # for each client, the latest place that its current connection has shown
    for moment, op in moments:
        if moment == "attach":
            sessions[op] = SimpleNamespace(shown=0)
            continue
        if {"Watch", "LeaseKeepAlive", "LeaseTimeToLive"} & op.request.keys():
            continue
        may_be_stale = is_serializable(op.request)
        if moment == "call":
            op.session = sessions.get(op.client, SimpleNamespace(shown=0))
            op.earliest = op.session.shown if may_be_stale else bound
            require(op.place is None or op.place > bound, op, "took effect before it was called")
        elif op.place or op.outcome != {"Refused": "Other"}:
            place = op.place or place_of(op, op.earliest, model, calls)
            require(calls[place] < op.returned, op, "returned before an earlier entry was requested")
            bound = bound if may_be_stale else max(bound, place)
            if "Ok" in op.outcome or may_be_stale:
                op.session.shown = max(op.session.shown, place)


def check_watch(op, model, calls):
    watch = op.request["Watch"]
    if "Ok" not in (op.outcome or {}):
        return require(not op.deliveries, op, "delivered before it was created")
    start = watch["start_revision"]
    needed, is_over = start if start > 0 else op.outcome["Ok"]["Watch"]["revision"] + 1, False
    for time, (kind, body) in ((time, split(delivery)) for time, delivery in op.deliveries):
        require(not is_over, op, "delivered after its end")
        newest = bisect_left(calls, time) - 1  # the last place that can exist at this time
        is_over = kind in ("Closed", "Compacted")
        if kind == "Compacted":
            floor = body["compact_revision"]
            require(needed < floor <= model.floors[newest], op, f"was wrongly cancelled at revision {floor}")
        if is_over:
            continue
        events = body.get("events", [])
        through = events[-1]["kv"]["mod_revision"] if events else body["revision"]
        require(through <= body["revision"] <= model.revisions[newest], op, "delivered from the future")
        first, last = (bisect_left(model.events, (revision,)) for revision in (needed, through + 1))
        due = [
            (revision, key, kv)
            for revision, key, kv in model.events[first:last]
            if contains(watch["keys"], key) and not watch["no_put" if kv else "no_delete"]
        ]
        got = [(e["kv"]["mod_revision"], e["kv"]["key"], None if e["deleted"] else e["kv"]) for e in events]
        require(got == due, op, f"delivered {got} through revision {through}, but the changes are {due}")
        for event, (revision, key, kv) in zip(events, due):
            is_created = kv and kv["version"] == 1
            previous = model.keys.get(key, revision - 1) if watch["prev_kv"] and not is_created else None
            is_compacted = event["prev_kv"] is None and model.floors[newest] >= revision
            require(event["prev_kv"] == previous or is_compacted, op, f"has a wrong prev_kv at {revision}")
        crosses = any(needed < bump <= through for bump in model.bumps)
        require(not crosses, op, "continued across the recovery from a lost quorum")
        needed = max(needed, through + 1)


def verify(lines):
    """Checks each history among the lines. Returns the number of operations."""
    if not lines:
        raise ValueError("the file is empty")
    operations = start = 0
    while start < len(lines):
        header = lines[start]["History"]
        end = next((at for at in range(start + 1, len(lines)) if "History" in lines[at]), len(lines))
        records = [line for line in lines[start + 1 : end] if "Entry" not in line]
        entries = [line["Entry"] for line in lines[start + 1 : end] if "Entry" in line]
        if header["format"] != 1 or len(records) < header.get("records", 0) or len(entries) < header.get("entries", 0):
            raise ValueError("the file is cut off, or has an unknown format")
        ops, moments = gather(records)
        model, calls = replay(ops, entries)
        check_real_time(moments, model, calls)
        for op in ops.values():
            if "Watch" in op.request:
                check_watch(op, model, calls)
        operations, start = operations + len(ops), end
    return operations


def main(arguments):
    try:
        (path,) = arguments
        with open(path, encoding="utf-8") as file:
            print(f"valid: {verify([json.loads(line) for line in file])} operations")
        return 0
    except Violation as violation:
        print(f"violation: {violation}")
        return 1
    except (OSError, ValueError, LookupError, TypeError, AttributeError) as error:
        print(f"cannot read the history: {error!r}. Usage: verify.py FILE", file=sys.stderr)
        return 2


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
