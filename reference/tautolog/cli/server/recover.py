"""`tautolog recover`: continue a cluster from one stopped node, after most voters have lost their disks, or each one metadata."""

from __future__ import annotations

import os
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

import click

from tautolog.cli import option_types, printing
from tautolog.cli.errors import DISK_FAILED, DONE, Problem, Usage

if TYPE_CHECKING:
    from tautolog.core.controller.recovery import ClusterRecovery
    from tautolog.protocol.topic_partition import TopicPartition

_ALWAYS: Final = (
    "changes of topics, configs, users and ACLs that this node had not replicated",
    "acknowledged records that it had not replicated, if it was cut off or min.insync.replicas is 1",
)


@click.command(context_settings={"help_option_names": ["-h", "--help"]})
@click.argument("directory", type=option_types.Path(exists=True, file_okay=False, path_type=Path))
@click.option("--lost", metavar="ID,...", help="The nodes whose disks are permanently lost.")
@click.option("--restored", is_flag=True, help="All nodes were restored from a backup, and have not started since.")
@click.option(
    "--node",
    metavar="ID",
    type=click.IntRange(0, 2**31 - 1),
    help="Recover only this node. On any other node, change nothing and exit with 0.",
)
@click.option(
    "--accept-data-loss", "accepted", is_flag=True, help="Perform the recovery. Without this flag, nothing is changed."
)
@click.option("--json", "as_json", is_flag=True, help="Print one JSON document, with all affected partitions.")
def recover(
    directory: Path, *, lost: str | None, restored: bool, node: int | None, accepted: bool, as_json: bool
) -> int:
    """Recover a cluster that has lost a majority of its voters' disks, or whose metadata is corrupt on every voter.

    DIRECTORY is the data directory of a stopped, surviving node. That node becomes the sole voter, and the other voters are added back
    when they start. The disks of the lost nodes can never be used again. First stop all nodes, and run the command without
    --accept-data-loss to see what may be lost. If this node's metadata is corrupt, --lost is not needed.

    After you restore a cluster from a backup, run it with --restored, so that the cluster reuses no leader epoch.
    Never do that after a move, which loses nothing.

    Recover exactly one node, because each recovered node starts a cluster of its own. With --node, the same command is
    right on every host. Under root, new files get the owner of the directory's meta.properties.

    Exit codes: 0 done, 1 refused, 74 the disk failed.
    """
    from tautolog.core.controller.recovery import NotRecoverable
    from tautolog.core.runtime.ports import StorageError, SyncFailed
    from tautolog.net.disk.directory import Refused

    parts = [] if lost is None else [part.strip() for part in lost.split(",")]
    if not all(part.isascii() and part.isdecimal() and len(part) <= 10 for part in parts):
        raise Usage(f"--lost {lost}: write node ids, such as 1,2")
    nodes = sorted(set(map(int, parts)))
    if node in nodes:
        raise Usage(f"--node {node} is also in --lost: name a node that has kept its disk")
    try:
        if node is not None and _leave_alone(directory, node, may_be_empty=bool(nodes), as_json=as_json):
            return DONE
        recovery = _recovery(directory, nodes, restored=restored, write=False)  # so a refusal changes no file
        if accepted:
            if restored:
                _refuse_second_node(directory, recovery)
            recovery = _recovery(directory, nodes, restored=restored, write=True)
    except Refused as refusal:
        raise Usage(str(refusal)) from None
    except NotRecoverable as refusal:
        raise Problem(f"{directory}: {refusal}") from None
    except (StorageError, SyncFailed, OSError) as error:
        printing.problem(f"{directory}: {error}")
        return DISK_FAILED
    if as_json:
        printing.show_json(_document(recovery, nodes, accepted=accepted))
    else:
        _print(recovery, nodes, accepted=accepted, is_named=node is not None)
    return DONE


def _leave_alone(root: Path, wanted: int, *, may_be_empty: bool, as_json: bool) -> bool:
    """If this is not the directory of the wanted node, say so and return True. Its node may already be running.

    A lost node has an empty directory. After a restore, that may be the wanted node without its disk.
    """
    from tautolog.net.disk.directory import identity_of

    identity = identity_of(root)
    node_id = None if identity is None else identity.node_id
    if node_id == wanted or (node_id is None and (not may_be_empty or _node_directories(root))):
        return False
    if node_id is not None and _lacks_node(root, wanted):
        printing.problem(f"the metadata in {root} has no node {wanted}: if --node is wrong, no node is recovered")
    if as_json:
        printing.show_json({"recovered": False, "skipped": True, "node": node_id})
    else:
        owner = "no node" if node_id is None else f"node {node_id}"
        printing.line(f"nothing was changed, because {root} belongs to {owner}, and only node {wanted} is recovered")
    return True


def _lacks_node(root: Path, node_id: int) -> bool:
    """Whether the metadata can be read, and does not know this node. It may just be older than the node."""
    from tautolog.core.controller.recovery import NotRecoverable
    from tautolog.core.runtime.ports import StorageError
    from tautolog.net.disk.directory import Refused

    try:
        return node_id not in _recovery(root, [], restored=True, write=False).nodes
    except (Refused, NotRecoverable, StorageError, OSError):
        return False


def _recovery(root: Path, lost: list[int], *, restored: bool, write: bool) -> ClusterRecovery:
    from tautolog.core.controller.recovery import ClusterRecovery
    from tautolog.core.runtime.ports import Storage
    from tautolog.core.runtime.runtime import Runtime
    from tautolog.net.clock import SystemChance, now
    from tautolog.net.disk.access import as_owner
    from tautolog.net.disk.directory import MARKER, check, claim, predict_kept_data
    from tautolog.net.disk.overlay import Overlay
    from tautolog.net.disk.storage import FileStorage

    if not (root / MARKER).exists() and (nodes := _node_directories(root)):  # `check` would advise to start them
        raise Usage(f"{root} holds the directories of several brokers: name exactly one of them, such as {nodes[0]}")
    identity = check(root)
    if identity is None:
        raise Usage(f"{root} is not the data directory of a node: it has no {MARKER}; name the directory of one node")
    with ExitStack() as stack:
        storage: Storage
        if write:
            system = as_owner(root)
            identity, lock = claim(root, system=system)
            stack.callback(os.close, lock)
            storage = files = FileStorage(root, system=system)
            stack.callback(files.close)
        else:
            storage = Overlay(root)
        runtime = Runtime(storage, SystemChance())
        runtime.now = now()
        recovery = ClusterRecovery(
            runtime, identity.node_id, identity.directory_id, lost, kept_data=predict_kept_data(root), restored=restored
        )
        if write:
            recovery.write()
    return recovery


def _node_directories(parent: Path) -> list[Path]:
    """The data directories that `serve --brokers` has created in this one."""
    from tautolog.net.disk.directory import MARKER

    return sorted(marker.parent for marker in parent.glob(f"[0-9]*/{MARKER}") if marker.parent.name.isdecimal())


def _refuse_second_node(root: Path, recovery: ClusterRecovery) -> None:
    """Two recovered nodes would each lead a cluster. Only the directories of `serve --brokers` can be compared."""
    from tautolog.core.controller.recovery import NotRecoverable
    from tautolog.core.runtime.ports import StorageError
    from tautolog.net.disk.directory import Refused, check

    own = check(root)
    for directory in _node_directories(root.absolute().parent):
        with suppress(Refused, NotRecoverable, StorageError, OSError):  # a damaged node must not prevent the recovery
            identity = check(directory)
            if not own or not identity or identity.cluster_id != own.cluster_id or identity.node_id == own.node_id:
                continue
            other = _recovery(directory, [], restored=True, write=False)
            if list(other.before.ids) == [identity.node_id] and other.position.epoch > recovery.position.epoch:
                raise Problem(
                    f"{directory} is already the sole voter, with newer metadata: "
                    f"recovering {root} as well would create two clusters, so nothing was changed"
                )


def _document(recovery: ClusterRecovery, lost: list[int], *, accepted: bool) -> dict[str, object]:
    groups = {
        "unknown_partitions": recovery.unknown_partitions,
        "in_sync": recovery.in_sync,
        "behind": recovery.behind,
        "gone": recovery.gone,
        "tiered": recovery.tiered,
    }
    return {
        "recovered": accepted,
        "skipped": False,
        "node": recovery.voters.ids[0],
        "epoch": recovery.position[0],
        "offset": recovery.position[1],
        "voters": recovery.before.ids,
        "lost": lost,
        "restored": recovery.is_restored,
        "damaged_from": recovery.damaged_from,
        "damaged_records": recovery.lost_changes,
        "unknown_topics": recovery.unknown_topics,
        **{name: [{"topic": topic, "partition": index} for topic, index in found] for name, found in groups.items()},
    }


def _print(recovery: ClusterRecovery, lost: list[int], *, accepted: bool, is_named: bool) -> None:
    (node_id,), (epoch, offset) = recovery.voters.ids, recovery.position
    printing.line(f"node {node_id} has the metadata up to epoch {epoch}, offset {offset}")
    if recovery.damaged_from is not None and not recovery.lost_changes:
        printing.line("its metadata is damaged, but the intact files have all changes up to that offset")
    elif recovery.damaged_from is not None:
        damaged = printing.count(recovery.lost_changes, "record")
        printing.line(f"lost: at most {damaged} of this metadata, from offset {recovery.damaged_from} on")
    if recovery.unknown_topics:
        printing.line(f"unknown topics, whose records will be set aside: {', '.join(recovery.unknown_topics)}")
    for found, text in (
        (recovery.unknown_partitions, "whose creation is lost, so the records will be set aside"),
        (recovery.in_sync, "with a remaining replica that was in sync"),
        (recovery.behind, "whose remaining replicas were not in sync, so the last records are lost"),
        (recovery.gone, "without a remaining replica, so all records are lost"),
    ):
        if found:
            printing.line(f"{printing.count(len(found), 'partition')} {text}: {_topics(found)}")
    if recovery.is_restored:
        printing.line("lost: all records and changes since the backup")
    for text in _ALWAYS:
        printing.line(f"can also be lost: {text}")
    if recovery.tiered:
        printing.line(
            f"the object store keeps old records of these topics, and may still have some of the lost ones: {_topics(recovery.tiered)}"
        )
        printing.line(
            "to save them, copy their folders in the store before you start the cluster; `tautolog restore` reads the copy"
        )
    printing.line("retention and compaction are paused until you have checked the configs")
    if accepted:
        directories = "the lost nodes need empty data directories" if lost else "all nodes keep their data directories"
        printing.line(f"recovered: start node {node_id}, then the others; {directories}")
        printing.line(
            "once the cluster is running, its health check prints the command that resumes retention and compaction"
        )
        if not is_named:
            printing.line("run this command on no other node, because each recovered node starts a cluster of its own")
    elif is_named:
        printing.line("nothing was changed; to recover, add --accept-data-loss")
    else:
        printing.line("nothing was changed; to recover, add --accept-data-loss, and run that command on no other node")


def _topics(partitions: list[TopicPartition]) -> str:
    return ", ".join(dict.fromkeys(topic for topic, _ in partitions))
