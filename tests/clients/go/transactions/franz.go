package main

import (
	"context"
	"errors"
	"time"

	"chronik/clients/steer"

	"github.com/twmb/franz-go/pkg/kgo"
)

type franzProducers map[string]*kgo.Client

func steerFranz([]string) {
	p, ctx := franzProducers{}, context.Background()
	steer.Run(map[string]steer.Command{
		"open": p.open, "send": p.send, "read": franzRead, "transform": franzTransform,
		"begin":  func(w steer.Words) (any, error) { return nil, p[w.Producer].BeginTransaction() },
		"commit": func(w steer.Words) (any, error) { return nil, p[w.Producer].EndTransaction(ctx, kgo.TryCommit) },
		"abort":  func(w steer.Words) (any, error) { return nil, p[w.Producer].EndTransaction(ctx, kgo.TryAbort) },
	})
}

func (p franzProducers) open(w steer.Words) (any, error) {
	timeout := time.Duration(w.TimeoutMs) * time.Millisecond
	p[w.Producer] = connect(kgo.LogLevelInfo, kgo.TransactionalID(w.ID), kgo.TransactionTimeout(timeout))
	_, _, err := p[w.Producer].ProducerID(context.Background())
	return nil, err
}

func (p franzProducers) send(w steer.Words) (any, error) {
	var records []*kgo.Record
	for partition := range w.Partitions {
		records = append(records, &kgo.Record{Topic: w.Topic, Partition: partition, Value: []byte(w.Value)})
	}
	return nil, p[w.Producer].ProduceSync(context.Background(), records...).FirstErr()
}

func franzRead(w steer.Words) (any, error) {
	level := kgo.ReadUncommitted()
	if w.Committed {
		level = kgo.ReadCommitted()
	}
	start := map[string]map[int32]kgo.Offset{w.Topic: {w.Partition: kgo.NewOffset().At(w.Offset)}}
	client := connect(kgo.LogLevelInfo, kgo.ConsumePartitions(start), kgo.FetchIsolationLevel(level))
	defer client.Close()
	records, err := pollExactly(client.PollRecords, w.Count)
	var found []any
	for _, record := range records {
		found = append(found, []any{record.Offset, string(record.Value)})
	}
	return found, err
}

func franzTransform(w steer.Words) (any, error) {
	session, err := kgo.NewGroupTransactSession(options(kgo.LogLevelInfo, kgo.TransactionalID(w.ID),
		kgo.ConsumerGroup(w.Group), kgo.ConsumeTopics(w.Topic), kgo.FetchIsolationLevel(kgo.ReadCommitted()))...)
	if err != nil {
		return nil, err
	}
	defer session.Close()
	records, err := pollExactly(session.PollRecords, w.Count)
	if err = errors.Join(err, session.Begin()); err != nil {
		return nil, err
	}
	var values []string
	for _, record := range records {
		values = append(values, string(record.Value))
		output := &kgo.Record{Topic: w.Output, Value: record.Value}
		if err := session.ProduceSync(context.Background(), output).FirstErr(); err != nil {
			return nil, err
		}
	}
	committed, err := session.End(context.Background(), kgo.TransactionEndTry(w.Committed))
	if err == nil && committed != w.Committed {
		err = errors.New("the session aborted the transaction")
	}
	return values, err
}

func pollExactly(poll func(context.Context, int) kgo.Fetches, count int) ([]*kgo.Record, error) {
	var records []*kgo.Record
	for len(records) < count {
		fetches := poll(context.Background(), count-len(records))
		if err := fetches.Err(); err != nil {
			return nil, err
		}
		records = append(records, fetches.Records()...)
	}
	return records, nil
}
