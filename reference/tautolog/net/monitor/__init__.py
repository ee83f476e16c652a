"""What a broker shows of itself: metrics, the times of requests, and its health."""
