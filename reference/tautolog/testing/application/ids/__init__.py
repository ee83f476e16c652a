"""The check by ids: each record has one result, in the order of its key.

* The verdict knows only the history. `facts` sums the entries up, `rules` decides from them, and `explanation` says why.
* `sequence` chooses the next fault of a seed.
* The runner records the history. `reading` turns records and results into entries, `watcher` does that with real brokers, `feeder`
  paces the load, and `survival` takes a seed from fault to fault.
"""
