"""`tautolog route`: a worker that copies records to other topics by the rules of a file. `docs/how-to/route-records.md` describes them."""
