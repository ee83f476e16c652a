"""Generates large histories for the checkers."""

import json
import random
from array import array
from collections import deque


def kafka_events(operations, *, transactional, keys=8, clients=20, most=10, seed=1):
    """A correct history of clients that send, poll, or do both in a transaction."""
    chance = random.Random(seed)
    logs, sent, places = [[] for _ in range(keys)], [0] * keys, {}
    pending = [None] * clients
    done, index = 0, 0
    while done < operations:
        client = chance.randrange(clients)
        begun = pending[client]
        if begun is None:
            f = "txn" if transactional and chance.random() < 0.5 else chance.choice(["send", "poll"])
            steps = []
            for _ in range(chance.randint(1, 4) if f == "txn" else 1):
                if f == "send" or (f == "txn" and chance.random() < 0.5):
                    key = chance.randrange(keys)
                    sent[key] += 1
                    steps.append(["send", key, sent[key]])
                else:
                    steps.append(["poll"])
            pending[client] = (f, steps)
            yield {"index": index, "time": index * 1000, "process": client, "type": "invoke", "f": f, "value": steps}
        else:
            f, steps = begun
            told = [_completed(step, chance, logs, places, client, keys, most, steps) for step in steps]
            pending[client] = None
            done += 1
            yield {"index": index, "time": index * 1000, "process": client, "type": "ok", "f": f, "value": told}
        index += 1


def _completed(step, chance, logs, places, client, keys, most, steps):
    if step[0] == "send":
        logs[step[1]].append(step[2])
        return ["send", step[1], [len(logs[step[1]]) - 1, step[2]]]
    polled = {}
    own = {other[1] for other in steps if other[0] == "send"}
    for key in chance.sample(range(keys), 2):
        start = places.get((client, key), 0)
        end = min(len(logs[key]), start + chance.randint(0, most))
        if end > start and key not in own:
            polled[str(key)] = [[offset, logs[key][offset]] for offset in range(start, end)]
            places[client, key] = end
    return ["poll", polled]


def write_kafka(path, operations, *, transactional):
    with path.open("w") as file:
        for event in kafka_events(operations, transactional=transactional):
            file.write(json.dumps(event, separators=(",", ":")) + "\n")


def queue_ops(count, clients=20, seed=3):
    from tautolog_checkers.linearizability.models.queue import EMPTY
    from tautolog_checkers.linearizability.operations import Op

    draw = random.Random(seed).random
    inside, pending, ops, clock, value = deque(), [None] * clients, [], 0, 0
    while len(ops) < count or any(pending):
        client = int(draw() * clients)
        clock += 1
        op = pending[client]
        if op is None:
            if len(ops) < count:
                puts = draw() < 0.5
                op = pending[client] = [
                    Op(len(ops), "enqueue" if puts else "dequeue", value if puts else None, None, clock, 0),
                    False,
                ]
                value += puts
                ops.append(op[0])
        elif not op[1]:
            op[1] = True
            if op[0].f == "enqueue":
                inside.append(op[0].argument)
            else:
                op[0].result = inside.popleft() if inside else EMPTY
        else:
            op[0].ret = clock
            pending[client] = None
    return ops


def log_blocks(count, parts=16, clients=20, seed=5):
    """Correct log operations as columns, one block at a time."""
    from tautolog_checkers.history.packed import BLOCK, LogBlock

    draw = random.Random(seed).random
    lengths, pending, places = [0] * parts, [None] * clients, {}
    clock, begun, done, rows, values = 0, 0, 0, [], array("q")
    while done < count:
        client = int(draw() * clients)
        op = pending[client]
        if op is None:
            if begun < count:  # all must end, or a read could return a record that the history never appends
                pending[client] = [int(draw() * 2), int(draw() * parts), clock, -1, 0]
                clock += 1
                begun += 1
        elif op[3] < 0:
            part = op[1]
            if op[0] == 0:
                op[3], op[4] = lengths[part], 1
                lengths[part] += 1
            else:
                op[3] = places.get((client, part), 0)
                op[4] = min(3, lengths[part] - op[3])
                places[client, part] = op[3] + op[4]
                if op[3] + op[4] == lengths[part]:
                    op[0] = 2
        else:
            rows.append((op[0], client, op[1], op[2], clock, op[3], op[4]))
            values.extend([offset * parts + op[1] for offset in range(op[3], op[3] + op[4])])
            clock += 1
            done += 1
            pending[client] = None
            if len(rows) == BLOCK or done == count:
                yield LogBlock(
                    array("b", [row[0] for row in rows]),
                    *(array("q", column) for column in list(zip(*rows, strict=True))[1:]),
                    values,
                )
                rows, values = [], array("q")


def write_log(path, count):
    from tautolog_checkers.history.packed import MAGIC, pack_log_block

    with path.open("wb") as file:
        file.write(MAGIC)
        for block in log_blocks(count):
            file.write(pack_log_block(block))


def cas_ops(chance, count, clients, crashes, values=5):
    """A history of a cas-register with crashed operations. In every second history, one read is changed."""
    from tautolog_checkers.linearizability.operations import FOREVER, UNKNOWN, Op

    state, clock, pending, ops, crashed = None, 0, [], [], 0
    while len(ops) < count or pending:
        clock += 1
        if len(ops) < count and len(pending) < clients and chance.random() < 0.6:
            f = chance.choice(["read", "write", "cas", "cas"])
            new = chance.randrange(values)
            argument = None if f == "read" else new if f == "write" else (chance.randrange(values), new)
            ops.append(Op(len(ops), f, argument, None, clock, 0))
            pending.append([ops[-1], False])
        elif pending:
            item = chance.choice(pending)
            op = item[0]
            if not item[1]:
                item[1] = True
                if op.f == "read":
                    op.result = state
                elif op.f == "write":
                    state = op.argument
                else:
                    op.result = state == op.argument[0]
                    state = op.argument[1] if op.result else state
                continue
            pending.remove(item)
            if op.f != "read" and crashed < crashes and chance.random() < 2 * crashes / count:
                crashed += 1
                op.result, op.ret = UNKNOWN, FOREVER
            else:
                op.ret = clock
    if chance.random() < 0.5:
        chance.choice([op for op in ops if op.f == "read"]).result = chance.randrange(values)
    return ops
