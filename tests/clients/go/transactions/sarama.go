package main

import (
	"context"
	"errors"
	"log"
	"os"
	"time"

	"chronik/clients/steer"

	"github.com/IBM/sarama"
)

type saramaProducers map[string]sarama.SyncProducer

func steerSarama([]string) {
	sarama.Logger = log.New(os.Stderr, "", log.Lmicroseconds)
	p := saramaProducers{}
	steer.Run(map[string]steer.Command{
		"send": p.send, "read": saramaRead, "transform": saramaTransform,
		"open": func(w steer.Words) (_ any, err error) {
			p[w.Producer], err = saramaProducer(w)
			return nil, err
		},
		"begin":  func(w steer.Words) (any, error) { return nil, p[w.Producer].BeginTxn() },
		"commit": func(w steer.Words) (any, error) { return nil, p[w.Producer].CommitTxn() },
		"abort":  func(w steer.Words) (any, error) { return nil, p[w.Producer].AbortTxn() },
	})
}

func saramaConfig() *sarama.Config {
	config := sarama.NewConfig()
	config.Version = sarama.MaxVersion
	config.Consumer.MaxWaitTime = 200 * time.Millisecond
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	config.Consumer.Offsets.AutoCommit.Enable = false
	// The default of three attempts does not outlast the creation of an internal topic.
	config.Metadata.Retry.Max = 20
	return config
}

func saramaProducer(w steer.Words) (sarama.SyncProducer, error) {
	config := saramaConfig()
	config.Net.MaxOpenRequests = 1
	config.Producer.Idempotent = true
	config.Producer.RequiredAcks = sarama.WaitForAll
	config.Producer.Return.Successes = true
	config.Producer.Partitioner = sarama.NewManualPartitioner
	config.Producer.Transaction.ID = w.ID
	config.Producer.Transaction.Timeout = time.Duration(w.TimeoutMs) * time.Millisecond
	return sarama.NewSyncProducer(bootstrap(), config)
}

func (p saramaProducers) send(w steer.Words) (any, error) {
	var messages []*sarama.ProducerMessage
	for partition := range w.Partitions {
		value := sarama.StringEncoder(w.Value)
		messages = append(messages, &sarama.ProducerMessage{Topic: w.Topic, Partition: partition, Value: value})
	}
	err := p[w.Producer].SendMessages(messages)
	var each sarama.ProducerErrors
	if errors.As(err, &each) {
		return nil, each[0]
	}
	return nil, err
}

func saramaRead(w steer.Words) (any, error) {
	config := saramaConfig()
	if w.Committed {
		config.Consumer.IsolationLevel = sarama.ReadCommitted
	}
	consumer, err := sarama.NewConsumer(bootstrap(), config)
	if err != nil {
		return nil, err
	}
	defer consumer.Close()
	partition, err := consumer.ConsumePartition(w.Topic, w.Partition, w.Offset)
	if err != nil {
		return nil, err
	}
	defer partition.AsyncClose()
	var found []any
	for range w.Count {
		message := <-partition.Messages()
		found = append(found, []any{message.Offset, string(message.Value)})
	}
	return found, nil
}

// transformer handles the claim of one partition with one transaction.
type transformer struct {
	words    steer.Words
	producer sarama.SyncProducer
	values   []string
	err      error
}

func saramaTransform(w steer.Words) (any, error) {
	producer, err := saramaProducer(w)
	if err != nil {
		return nil, err
	}
	defer producer.Close()
	config := saramaConfig()
	config.Consumer.IsolationLevel = sarama.ReadCommitted
	group, err := sarama.NewConsumerGroup(bootstrap(), w.Group, config)
	if err != nil {
		return nil, err
	}
	defer group.Close()
	handler := &transformer{words: w, producer: producer}
	err = group.Consume(context.Background(), []string{w.Topic}, handler)
	return handler.values, errors.Join(err, handler.err)
}

func (*transformer) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (*transformer) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (t *transformer) ConsumeClaim(_ sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	t.err = t.transact(claim)
	return nil
}

func (t *transformer) transact(claim sarama.ConsumerGroupClaim) error {
	if err := t.producer.BeginTxn(); err != nil {
		return err
	}
	for range t.words.Count {
		message := <-claim.Messages()
		t.values = append(t.values, string(message.Value))
		output := &sarama.ProducerMessage{Topic: t.words.Output, Value: sarama.ByteEncoder(message.Value)}
		_, _, err := t.producer.SendMessage(output)
		if err = errors.Join(err, t.producer.AddMessageToTxn(message, t.words.Group, nil)); err != nil {
			return err
		}
	}
	if t.words.Committed {
		return t.producer.CommitTxn()
	}
	return t.producer.AbortTxn()
}
