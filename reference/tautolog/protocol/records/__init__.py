"""Record batches of message format v2: their header, their records and their checksum."""
