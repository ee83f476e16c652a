"""The check without ids: the results with faults must equal those without faults.

* `inputs` has the records or the requests that each run gets.
* `trial` is one run of the program from a fresh state, as a `task` describes it. `probe` is the first one, which measures the program.
* `lines` turns results into lines that can be compared, and `difference` compares them.
* `references` has the runs without faults, and `effects` infers from them which results each input causes. `links` follows
  generated ids from one place to another.
* `experiment` chooses the runs, gives the verdict, and shrinks a difference, which `finding` explains. It starts no process itself.
"""
