"""confluent-kafka in the simulator. It tests the application, and not librdkafka.

librdkafka has its threads and sockets in C, where a seed cannot control them. So `installation` replaces the three compiled classes. The
Python parts of the library (`SerializingProducer`, `AdminClient`, `aio`), its messages, errors and `TopicPartition` are the real ones,
and it checks the `settings`.

Each client has two halves, as in librdkafka. The application calls `producer`, `consumer` and `admin`, which block and run its callbacks.
The work of librdkafka's threads is done by a client node in `background`: `sending`, `transactions`, and `reading` with `group`
and `commits`. A node never calls the application: it puts events into a queue, which `poll` serves.

These rules of librdkafka surprise applications, so the clients follow them:

* `poll` and `flush` look for signals every 0.2 s. In `consume`, a signal handler runs only when the call returns. If
  the handler raises, as `sys.exit` does, the batch is lost although its offsets are stored; `poll` can lose one record.
* `seek` does not change the stored offset.
* `produce` only queues a record, which can be lost without `flush`. Only its callback learns of a failed delivery.
* Without `enable.idempotence`, a retry can write a record twice or out of order.
* A consumer loses its partitions after `max.poll.interval.ms` without a poll, or `session.timeout.ms` without a
  response to its heartbeats. Their stored offsets are not committed.
* A consumer sends no heartbeats while it joins. If the coordinator loses its power then, the consumer notices that only
  after `max.poll.interval.ms`.
* If a rebalance callback raises, `poll` and `consume` still take their records and store the offsets, and raise afterwards. If `on_commit`
  raises, `consume` drops the next record and ends. If a delivery callback raises in `commit_transaction`, the transaction can still commit.
* `consume` runs callbacks in the middle of a batch, and an error such as `_MAX_POLL_EXCEEDED` can be at any place in it.
* Only one thread at a time is in the methods of a consumer. So `store_offsets` can wait for many polls in a row on an idle topic.
* With an eager assignor, `close` does not commit the stored offsets if a rebalance has begun since the last `poll`.
* A producer that was fenced has a fatal error. So has one whose transaction timed out. `close` raises
  the error if no poll has raised it yet, and otherwise gives a `RuntimeWarning`.

librdkafka decides what is right. `tests/support/confluent/` has sequences and scenarios that must show the same with both.
These differences remain, so the sequences leave them out:

| situation | real library | simulator |
|---|---|---|
| `throttle_cb` | is called when a broker throttles the client | is never called |
| the text of an error | has details | is shorter; the code and the flags are the same |
| a subscribed topic is missing | may wait for `topic.metadata.refresh.interval.ms` | looks for it every second |
| an unclean election | compares leader epochs | only notices an offset that is out of range |
| the statistics | count requests, records and bytes, measure latencies, and list the coordinators | have 0 for these numbers, and list only brokers |
| a thread waits for a consumer that another one polls in a loop | gets in only while the loop blocks or computes between two polls | gets in while the loop blocks, after a quarter of the polls with a result, and after 1 % of the others |
| `close` after a callback has raised in `consume` | can hang for ever | returns |
| `close` during an incremental rebalance that was not polled | can hang, and calls in its callbacks can raise `_DESTROY` | runs all callbacks, and returns |
| `close` with `cooperative-sticky` and no partitions | does not leave the group, which waits for its session to end | leaves the group |
| `unsubscribe` during such a rebalance with `group.protocol=consumer` | begins the revocation at once | begins it after the rebalance |
| a rebalance callback calls the wrong kind of `assign`, or `assign` is called outside of it while a rebalance waits | can stop the rebalance, or end it early | goes on with the rebalance after the callback |
| partitions are lost, with an older version such as 2.14 | tries to commit their stored offsets, and `on_commit` gets `UNKNOWN_MEMBER_ID` | does not try it, as 2.16 |
| `flush` meets a fatal error before delivery reports | can raise `SystemError` | raises the fatal error |
| a filter turns the warning of `close` into an error | raises `SystemError` from the `RuntimeWarning` | raises the `RuntimeWarning` |
| `close` raises at the end of `with Producer(...)` | raises `SystemError` from that exception | raises that exception |
| a partition is revoked while `seek` looks for its beginning or end | can restart it, so that the next `seek` succeeds | stops it, and the next `seek` raises `_STATE` |
| the reports of purged records | are in any order, and `len(producer)` can count more events | are in the order of `produce` |
| the broker refuses a batch | reports offsets from 0 on for all but its first record | reports no offset |
| lingering records exceed `message.max.bytes` | waits for `linger.ms` or `batch.size` | sends the full batch |
| `produce` to a missing partition after `list_topics` | can raise at once | reports the error to the callback |

Where the threads of librdkafka race, the simulator has only one of the results, or the seed chooses it. Examples are the order of records
from several partitions, and whether a record or a callback comes first during an incremental rebalance.
"""
