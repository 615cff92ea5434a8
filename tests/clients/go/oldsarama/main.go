// A producer around sarama 1.38.1, which leaves the max timestamp of its batches at -1. Its argument is BOOTSTRAP.
package main

import (
	"os"
	"time"

	"chronik/clients/steer"

	"github.com/Shopify/sarama"
)

func main() {
	steer.Run(map[string]steer.Command{"produce": produce})
}

// produce sends each record in a batch of its own, and returns their offsets.
func produce(w steer.Words) (any, error) {
	config := sarama.NewConfig()
	config.Version = sarama.MaxVersion
	config.Producer.RequiredAcks = sarama.WaitForAll
	config.Producer.Return.Successes = true
	config.Producer.Partitioner = sarama.NewManualPartitioner
	if err := config.Producer.Compression.UnmarshalText([]byte(w.Codec)); err != nil {
		return nil, err
	}
	producer, err := sarama.NewSyncProducer(os.Args[1:], config)
	if err != nil {
		return nil, err
	}
	var offsets []int64
	for _, record := range w.Records {
		_, offset, err := producer.SendMessage(&sarama.ProducerMessage{
			Topic:     w.Topic,
			Partition: w.Partition,
			Key:       sarama.ByteEncoder(record.Key),
			Value:     sarama.ByteEncoder(record.Value),
			Timestamp: time.UnixMilli(record.Timestamp),
		})
		if err != nil {
			return nil, err
		}
		offsets = append(offsets, offset)
	}
	return offsets, producer.Close()
}
