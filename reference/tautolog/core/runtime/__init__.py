"""What each part of a node runs on: its interface, time, timers, slices of long work, the disk, and what follows an exception."""
