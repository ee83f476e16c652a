"""The text for `stats_cb`. It has the fields of librdkafka's STATISTICS.md, because applications read them without a default.

States, offsets, lags and the lengths of queues are true. The counters of requests, records and bytes, and all latencies, are 0.
"""

from __future__ import annotations

from typing import Any, Final

from confluent_kafka import OFFSET_INVALID

Fields = dict[str, Any]


def _all(value: object, names: str) -> Fields:
    return dict.fromkeys(names.split(), value)


_WINDOW: Final = _all(0, "min max avg sum stddev p50 p75 p90 p95 p99 p99_99 outofrange hdrsize cnt")
CLIENT: Final = _all(
    0,
    "msg_cnt msg_size msg_max msg_size_max simple_cnt tx tx_bytes rx rx_bytes txmsgs txmsg_bytes rxmsgs rxmsg_bytes",
)
BROKER: Final = {
    **_all(0, "stateage outbuf_cnt outbuf_msg_cnt waitresp_cnt waitresp_msg_cnt tx txbytes txerrs txretries txidle"),
    **_all(0, "req_timeouts rx rxbytes rxerrs rxcorriderrs rxpartial rxidle zbuf_grow buf_grow wakeups connects"),
    **_all(_WINDOW, "int_latency outbuf_latency rtt throttle"),
    "disconnects": 0,
    "req": {},
}
TOPIC: Final = _all(0, "age metadata_age") | _all(_WINDOW, "batchsize batchcnt")
PARTITION: Final = {
    **_all(0, "msgq_cnt msgq_bytes xmit_msgq_cnt xmit_msgq_bytes fetchq_cnt fetchq_size next_offset txmsgs txbytes"),
    **_all(0, "rxmsgs rxbytes msgs rx_ver_drops msgs_inflight next_ack_seq next_err_seq acked_msgid"),
    **_all(OFFSET_INVALID, "query_offset app_offset stored_offset commited_offset committed_offset eof_offset"),
    **_all(OFFSET_INVALID, "lo_offset hi_offset ls_offset"),
    **_all(-1, "stored_leader_epoch committed_leader_epoch consumer_lag consumer_lag_stored"),
    "desired": False,
    "unknown": False,
    "fetch_state": "none",
}
GROUP: Final = _all(0, "stateage rebalance_age") | {"rebalance_reason": ""}
IDEMPOTENCE: Final = _all(0, "idemp_stateage txn_stateage epoch_cnt")
