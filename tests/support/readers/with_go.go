// Arguments: CLIENT BOOTSTRAP TOPIC. Prints the offset of each committed record of partition 0, until the record with the key "last".
package main

import (
	"context"
	"fmt"
	"log"
	"os"

	"github.com/IBM/sarama"
	kafkago "github.com/segmentio/kafka-go"
	"github.com/twmb/franz-go/pkg/kgo"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func deliver(offset int64, key []byte) {
	fmt.Println(offset)
	if string(key) == "last" {
		os.Exit(0)
	}
}

func withKafkaGo(bootstrap, topic string) {
	config := kafkago.ReaderConfig{Brokers: []string{bootstrap}, Topic: topic, IsolationLevel: kafkago.ReadCommitted}
	for reader := kafkago.NewReader(config); ; {
		record, err := reader.ReadMessage(context.Background())
		check(err)
		deliver(record.Offset, record.Key)
	}
}

func withFranzGo(bootstrap, topic string) {
	client, err := kgo.NewClient(kgo.SeedBrokers(bootstrap), kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	check(err)
	for {
		fetches := client.PollFetches(context.Background())
		check(fetches.Err())
		fetches.EachRecord(func(record *kgo.Record) { deliver(record.Offset, record.Key) })
	}
}

func withSarama(bootstrap, topic string) {
	config := sarama.NewConfig()
	config.Consumer.IsolationLevel = sarama.ReadCommitted
	consumer, err := sarama.NewConsumer([]string{bootstrap}, config)
	check(err)
	partition, err := consumer.ConsumePartition(topic, 0, sarama.OffsetOldest)
	check(err)
	for record := range partition.Messages() {
		deliver(record.Offset, record.Key)
	}
}

func main() {
	clients := map[string]func(string, string){"kafka-go": withKafkaGo, "franz-go": withFranzGo, "sarama": withSarama}
	clients[os.Args[1]](os.Args[2], os.Args[3])
}
