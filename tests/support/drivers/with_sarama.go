package main

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/IBM/sarama"
)

func saramaConfig(with given) *sarama.Config {
	config := sarama.NewConfig()
	config.ClientID = with["id"]
	config.Metadata.Retry.Max, config.Metadata.Retry.Backoff = attempts, pause
	if refresh := with.duration("refresh"); refresh != 0 {
		config.Metadata.RefreshFrequency = refresh
	}
	return config
}

func saramaProducer(brokers []string, with given) (commands, error) {
	config := saramaConfig(with)
	config.Net.MaxOpenRequests = 1
	settings := &config.Producer
	settings.Idempotent, settings.RequiredAcks, settings.Return.Successes = true, sarama.WaitForAll, true
	settings.Partitioner, settings.Retry.Max, settings.Transaction.Retry.Max = sarama.NewManualPartitioner, attempts, attempts
	if with["compression"] != "" {
		settings.Compression = sarama.CompressionGZIP
	}
	if timeout := with.duration("timeout"); timeout != 0 {
		settings.Transaction.ID, settings.Transaction.Timeout = with["id"], timeout
	}
	producer, err := sarama.NewSyncProducer(brokers, config)
	return commands{
		"send": func(with given) error {
			key, value := sarama.StringEncoder(with["key"]), sarama.ByteEncoder(with.value())
			record := sarama.ProducerMessage{Topic: with["topic"], Partition: int32(with.number("partition")), Key: key, Value: value}
			_, _, err := producer.SendMessage(&record)
			return err
		},
		"begin":  func(given) error { return producer.BeginTxn() },
		"commit": func(given) error { return producer.CommitTxn() },
		"abort":  func(given) error { return producer.AbortTxn() },
		"close":  func(given) error { return producer.Close() },
	}, err
}

type saramaMember struct {
	with    given
	session atomic.Value
}

func (member *saramaMember) Setup(session sarama.ConsumerGroupSession) error {
	member.session.Store(session)
	return nil
}

func (member *saramaMember) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (member *saramaMember) ConsumeClaim(_ sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for record := range claim.Messages() {
		member.with.deliver(record.Partition, record.Offset, record.Key)
	}
	return nil
}

func saramaConsumer(brokers []string, with given) (commands, error) {
	config := saramaConfig(with)
	settings := &config.Consumer
	settings.IsolationLevel = isolation(with, sarama.ReadCommitted, sarama.ReadUncommitted)
	settings.Offsets.Initial, settings.Offsets.AutoCommit.Enable = sarama.OffsetOldest, false
	settings.Fetch.Default, settings.MaxWaitTime, settings.Retry.Backoff = int32(with.number("bytes")), fetchWait, pause
	settings.Group.Heartbeat.Interval, settings.Group.Session.Timeout, settings.Group.InstanceId = heartbeat, 45*time.Second, with["instance"]
	settings.Group.Rebalance.Retry.Backoff = pause
	settings.Group.Rebalance.GroupStrategies = []sarama.BalanceStrategy{sarama.NewBalanceStrategySticky()} // its assignments have user data
	group, err := sarama.NewConsumerGroup(brokers, with["group"], config)
	if err != nil {
		return nil, err
	}
	member := &saramaMember{with: with}
	ctx, cancel := context.WithCancel(context.Background())
	go func() {
		for ctx.Err() == nil {
			if err := group.Consume(ctx, []string{with["topic"]}, member); err != nil {
				with.complain(err)
			}
		}
	}()
	return commands{
		"store": func(with given) error {
			session := member.session.Load().(sarama.ConsumerGroupSession)
			for partition, offset := range with.offsets() {
				session.MarkOffset(with["topic"], partition, offset, "")
			}
			session.Commit()
			return nil
		},
		"close": func(given) error { cancel(); return group.Close() },
	}, nil
}
