"""The state of the cluster, built from the committed records of the metadata log.

All brokers have the same metadata, because they read the same log. The topic `__cluster_metadata` has one partition. Its
leader is the active controller.

A client may send a change, such as CreateTopics, to any broker:

1. `core/channel.py` sends the request to the active controller.
2. `core/controller/` checks it and writes records into the metadata log. The records of one change are one batch.
3. `core/quorum/leader.py` replicates the batch. It is committed when most voters have synced it to their disks.
4. Each broker applies committed records to its image of the cluster (`image.py`). `publisher.py` then tells the
   other packages what is new. For example, `core/partition/replicas.py` opens a new partition.
   A large change is decoded in slices, but applied in one step, so no request sees half of it.
5. The broker that got the request waits until it has applied the change itself. Then it answers.
"""
