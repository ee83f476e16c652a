"""The check without ids: the results with faults must equal those without faults.

* The verdict knows only the history. `run` sums up the entries of each run, and `waiting` says when one is over. `rules` gives the
  verdict on the runs, `finding` explains it, and `replay` does both for a stored history.
* `lines` turns results into lines that can be compared, and `difference` compares them. `references` has the runs without faults,
  and `effects` infers from them which results each input causes. `links` follows generated ids from one place to another.
* `experiment` chooses the runs with faults, and shrinks a difference.
* The runner records the history. `trial` is one run of the program from a fresh state, as a `task` describes it, and `probe` is the
  first one, which measures the program. `inputs` makes the `items` that each run gets: records or requests.
"""
