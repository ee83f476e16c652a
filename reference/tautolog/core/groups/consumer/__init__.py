"""Consumer groups of KIP-848: the coordinator assigns the partitions, and moves them one by one."""
