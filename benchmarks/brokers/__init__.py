"""The servers, loads, results and tables of `python -m benchmarks`.

`tautolog.experiments.systems.harness` has the method: the warm-up, the turns and the ranges. `rows` has the client settings of each row,
and leads to its load, which says what it times and checks. `servers` has the settings of the brokers. Each system starts once and runs
until its last row; only Tautolog starts a second process, for TLS or another `--fsync`.

The values of librdkafka's loads are JSON with random ids. A turn ends early after 2 GB, or after 500 MB among the five queues. So the data
stays in the page cache, and the speed of the disk matters only to the systems that call `fsync`. CPU times include the kernel's, and are
added up over three brokers. Gigabytes count uncompressed values.

While the first figure of a row is unclear and time is left, the row gets up to three times as many rounds. From six
turns on, a range leaves out the highest and the lowest result, and from nine on, two of each. `published.json` has
every turn. Where the client uses most of the CPU, compare the brokers' CPU seconds in
`python -m benchmarks.publish --details`.

These rows show what limits Tautolog. To profile one, run `perf record -e cpu-clock -p PIDS` during its turn.

* `connections`: each request needs one read and one write of a socket. The requests of one iteration of the event loop already share
  one append to the log.
* `everyday`: each record causes more than three requests, which can rarely be processed together. A single thread delivers the record
  to each consumer in turn.
* `produce-1mb`, `defaults`: the disk, as the bare loop beside them shows.
* `three-1mb`, `three-100b`: the disk, too. Most of the CPU time is spent in the kernel, zeroing and copying pages. The leader reads each batch again for
  each follower, because fetches copy their records (`tautolog.core.partition.fetch`).

The time of the row `start` is almost entirely imports, and no module takes more than 2 % of it. To halve it, a broker would have to load its
coordinators and its tiered storage only when they are used.
"""
