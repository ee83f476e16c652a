package main

import (
	"context"
	"io"
	"time"

	"github.com/segmentio/kafka-go"
)

func kafkaGoProducer(brokers []string, with given) (commands, error) {
	transport := &kafka.Transport{ClientID: with["id"], MetadataTTL: time.Second}
	writer := &kafka.Writer{
		Addr: kafka.TCP(brokers...), Transport: transport, RequiredAcks: kafka.RequireAll, BatchSize: 1, MaxAttempts: attempts,
		Balancer: kafka.BalancerFunc(func(record kafka.Message, _ ...int) int { return record.Partition }),
	}
	if with["compression"] != "" {
		writer.Compression = kafka.Gzip
	}
	return commands{
		"send": func(with given) error {
			record := kafka.Message{Topic: with["topic"], Partition: with.number("partition"), Key: []byte(with["key"]), Value: with.value()}
			return writer.WriteMessages(context.Background(), record)
		},
		"close": func(given) error { defer transport.CloseIdleConnections(); return writer.Close() },
	}, nil
}

func kafkaGoConsumer(brokers []string, with given) (commands, error) {
	reader := kafka.NewReader(kafka.ReaderConfig{
		Brokers: brokers, Dialer: &kafka.Dialer{ClientID: with["id"]}, GroupID: with["group"], Topic: with["topic"],
		IsolationLevel: isolation(with, kafka.ReadCommitted, kafka.ReadUncommitted), MaxBytes: with.number("bytes"),
		MaxWait: fetchWait, HeartbeatInterval: heartbeat, JoinGroupBackoff: pause,
	})
	go func() {
		for {
			if record, err := reader.FetchMessage(context.Background()); err == nil {
				with.deliver(int32(record.Partition), record.Offset, record.Key)
			} else if err == io.EOF { // the reader is closed; a wrapped EOF is that of a connection
				return
			} else {
				with.complain(err)
			}
		}
	}()
	return commands{
		"store": func(with given) error {
			var handled []kafka.Message
			for partition, offset := range with.offsets() {
				handled = append(handled, kafka.Message{Topic: with["topic"], Partition: int(partition), Offset: offset - 1})
			}
			return reader.CommitMessages(context.Background(), handled...)
		},
		"close": func(given) error { return reader.Close() },
	}, nil
}
