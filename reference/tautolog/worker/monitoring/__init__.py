"""What a worker shows of itself: its status, metrics and traces."""
