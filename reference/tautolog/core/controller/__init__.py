"""The active controller: it writes all changes of the metadata to the metadata log.

When the leader of a partition crashes:

1. The connections of the crashed broker end, and its address refuses new ones. So the active controller fences the broker at once
   (`brokers.py`). If a broker hangs, or its machine has no power, the controller waits for
   `broker.session.timeout.ms`.
2. The controller elects a new leader for each of its partitions: an in-sync replica (`core/replication/elections.py`), or else the one
   with the most complete log (`by_logs.py`).
   It writes the new leader epochs into the metadata log.
3. The new leader serves clients as soon as it has read these epochs. Its followers compare their logs with the log of the new leader. They
   remove records that the leader does not have, unless these may be committed (`core/replication/truncation.py`).
4. If the fenced broker still runs, its requests have an old epoch, and the others refuse them.

If the crashed broker was the active controller, the voters notice this in the same way, and elect another controller first.

While the operating system ends a process, it can still accept a connection and reset it. So the controller connects again and again,
until the broker sends a heartbeat. A new controller does this with every broker.

The followers of a crashed leader notice the crash, too. When a client asks them for the leader, they respond when the controller has
chosen another one, or after one second. If they named the crashed leader, or none, librdkafka would ask again up to a second later.
"""
