package main

import (
	"context"
	"fmt"

	"github.com/IBM/sarama"
	"github.com/xdg-go/scram"
)

func withSarama(j job) {
	config := sarama.NewConfig()
	config.Version = sarama.MaxVersion
	config.Producer.Return.Successes = true
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	config.Net.TLS.Enable, config.Net.TLS.Config = true, j.tls()
	login := &config.Net.SASL
	login.Enable, login.Mechanism = j.Mechanism != "", sarama.SASLMechanism(j.Mechanism)
	login.User, login.Password = j.User, j.Password
	hashes := map[string]scram.HashGeneratorFcn{"SCRAM-SHA-256": scram.SHA256, "SCRAM-SHA-512": scram.SHA512}
	login.SCRAMClientGeneratorFunc = func() sarama.SCRAMClient { return &scramClient{hash: hashes[j.Mechanism]} }

	client, err := sarama.NewClient([]string{j.Bootstrap}, config)
	check(err)
	producer, err := sarama.NewSyncProducerFromClient(client)
	check(err)
	for _, value := range j.Values {
		_, _, err := producer.SendMessage(&sarama.ProducerMessage{Topic: j.Topic, Value: sarama.StringEncoder(value)})
		check(err)
	}
	group, err := sarama.NewConsumerGroupFromClient(j.Group, client)
	check(err)
	check(group.Consume(context.Background(), []string{j.Topic}, reader{len(j.Values)}))
	check(group.Close())
}

// reader prints so many records, commits, and ends its session.
type reader struct{ count int }

func (reader) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (reader) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (r reader) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for range r.count {
		message := <-claim.Messages()
		fmt.Println(string(message.Value))
		session.MarkMessage(message, "")
	}
	session.Commit()
	return nil
}

// scramClient adapts the SCRAM library that sarama's own examples use.
type scramClient struct {
	*scram.ClientConversation
	hash scram.HashGeneratorFcn
}

func (c *scramClient) Begin(user, password, authorizationID string) error {
	client, err := c.hash.NewClient(user, password, authorizationID)
	if err == nil {
		c.ClientConversation = client.NewConversation()
	}
	return err
}
