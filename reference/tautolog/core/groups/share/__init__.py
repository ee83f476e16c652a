"""The members of share groups (KIP-932). The records that they get are the job of `tautolog.core.share`."""
