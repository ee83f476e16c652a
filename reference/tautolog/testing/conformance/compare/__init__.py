"""`tautolog test-broker --compare`: the same generated requests go to a broker and to Tautolog, and all fields count.

Nothing here says what a response must be, because the reference knows that. An example has two phases:

1. Its steps are drawn and sent to the reference, in virtual time. The result is a `Script`: the requests, the
   reference's responses, and which later request ends the wait of an earlier one. A seed decides all of it.
2. The script is played on the target. That takes real time, so several scripts are played at once.

A script has symbols in the place of all that two correct brokers choose differently (`requests.py`). So it can be
played again under new names, and its requests need neither the generator nor the seed.

| module | job |
|---|---|
| `requests.py` | a request in symbols, and how to read one |
| `drawing/` | draws requests from the meanings of their fields |
| `sides/` | talks to the reference or to the target, and translates the symbols |
| `script.py`, `barriers.py` | the first phase, and the reads that wait for an asynchronous change |
| `playing.py`, `cleaning.py` | the second phase |
| `differences.py` | finds the differences between two responses, and their kinds |
| `epochs.py` | compares epochs by their order |
| `corruption.py` | finds the wrong records that fail at first sight |
| `allowed/` | the differences that fail no broker, each with its reason |
| `comparison.py` | joins the two phases for one target |
| `shrinking.py`, `findings.py`, `search.py` | repeat and shrink each difference, and report each cause once |
| `report.py`, `replaying.py` | the text and the file of a finding, and the replay of that file |
"""
