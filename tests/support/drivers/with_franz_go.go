package main

import (
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func franzClient(brokers []string, with given, options []kgo.Opt) (*kgo.Client, error) {
	return kgo.NewClient(append(options, kgo.SeedBrokers(brokers...), kgo.ClientID(with["id"]), kgo.MetadataMinAge(pause))...)
}

func franzProducer(brokers []string, with given) (commands, error) {
	codec := kgo.NoCompression()
	if with["compression"] != "" {
		codec = kgo.GzipCompression()
	}
	options := []kgo.Opt{kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerBatchCompression(codec)}
	if timeout := with.duration("timeout"); timeout != 0 {
		options = append(options, kgo.TransactionalID(with["id"]), kgo.TransactionTimeout(timeout))
	}
	client, err := franzClient(brokers, with, options)
	ctx := context.Background()
	return commands{
		"send": func(with given) error {
			record := kgo.Record{Topic: with["topic"], Partition: int32(with.number("partition")), Key: []byte(with["key"]), Value: with.value()}
			return client.ProduceSync(ctx, &record).FirstErr()
		},
		"begin":  func(given) error { return client.BeginTransaction() },
		"commit": func(given) error { return client.EndTransaction(ctx, kgo.TryCommit) },
		"abort":  func(given) error { return client.EndTransaction(ctx, kgo.TryAbort) },
		"close":  func(given) error { client.Close(); return nil },
	}, err
}

func franzConsumer(brokers []string, with given) (commands, error) {
	options := []kgo.Opt{
		kgo.ConsumerGroup(with["group"]), kgo.DisableAutoCommit(), kgo.HeartbeatInterval(heartbeat),
		kgo.FetchIsolationLevel(isolation(with, kgo.ReadCommitted(), kgo.ReadUncommitted())),
		kgo.FetchMaxPartitionBytes(int32(with.number("bytes"))), kgo.FetchMaxWait(fetchWait),
	}
	if with["pattern"] != "" {
		options = append(options, kgo.ConsumeTopics(with["pattern"]), kgo.ConsumeRegex())
	} else {
		options = append(options, kgo.ConsumeTopics(with["topic"]))
	}
	if with["protocol"] != "" {
		options = append(options, kgo.ServerSideBalancer())
	}
	if with["instance"] != "" {
		options = append(options, kgo.InstanceID(with["instance"]))
	}
	client, err := franzClient(brokers, with, options)
	if err != nil {
		return nil, err
	}
	ctx := context.Background()
	go func() {
		for fetches := client.PollFetches(ctx); !fetches.IsClientClosed(); fetches = client.PollFetches(ctx) {
			fetches.EachError(func(_ string, _ int32, err error) { with.complain(err) })
			fetches.EachRecord(func(record *kgo.Record) { with.deliver(record.Partition, record.Offset, record.Key) })
		}
	}()
	return commands{
		"store": func(with given) (failure error) {
			offsets := map[int32]kgo.EpochOffset{}
			for partition, offset := range with.offsets() {
				offsets[partition] = kgo.EpochOffset{Epoch: -1, Offset: offset}
			}
			done := func(_ *kgo.Client, _ *kmsg.OffsetCommitRequest, response *kmsg.OffsetCommitResponse, err error) {
				if failure = err; err != nil {
					return
				}
				for _, topic := range response.Topics {
					for _, partition := range topic.Partitions {
						failure = errors.Join(failure, kerr.ErrorForCode(partition.ErrorCode))
					}
				}
			}
			client.CommitOffsetsSync(ctx, map[string]map[int32]kgo.EpochOffset{with["topic"]: offsets}, done)
			return failure
		},
		"close": func(given) error { client.Close(); return nil },
	}, nil
}
