package main

import (
	"bufio"
	"context"
	"fmt"
	"math/rand"
	"os"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// transform is a consume-transform-produce application: NAME INSTANCE.
func transform(args []string) {
	for {
		// An event is one line, and a joined error has a line for each partition.
		err := transformUntilError(args[0], args[1])
		fmt.Println("error", strings.ReplaceAll(fmt.Sprint(err), "\n", "; "))
		time.Sleep(time.Second)
	}
}

func transformUntilError(name, instance string) error {
	session, err := kgo.NewGroupTransactSession(options(kgo.LogLevelInfo,
		kgo.TransactionalID(name+"-"+instance), kgo.TransactionTimeout(10*time.Second),
		kgo.ConsumerGroup(name), kgo.ConsumeTopics("input"), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.SessionTimeout(6*time.Second), kgo.HeartbeatInterval(time.Second))...)
	check(err)
	defer session.Close()
	ctx := context.Background()
	// Aborts the open transaction of a killed predecessor.
	if _, _, err := session.Client().ProducerID(ctx); err != nil {
		return err
	}
	for {
		fetches := session.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return err
		}
		if fetches.Empty() {
			continue
		}
		if err := session.Begin(); err != nil {
			return err
		}
		commit := rand.Intn(10) > 0
		var outputs []*kgo.Record
		fetches.EachRecord(func(input *kgo.Record) {
			output := &kgo.Record{Topic: name, Partition: input.Partition, Value: input.Value}
			if !commit {
				output.Value = []byte("aborted")
			}
			outputs = append(outputs, output)
		})
		if err := session.ProduceSync(ctx, outputs...).FirstErr(); err != nil {
			return err
		}
		// Most kills then find an open transaction.
		time.Sleep(400 * time.Millisecond)
		committed, err := session.End(ctx, kgo.TransactionEndTry(commit))
		if err != nil {
			return err
		}
		fmt.Println(map[bool]string{true: "committed", false: "aborted"}[committed])
	}
}

// observe writes the inputs that standard input names, and reports the committed records of TOPIC...
func observe(topics []string) {
	client := connect(kgo.LogLevelInfo, kgo.ConsumeTopics(topics...), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.UnknownTopicRetries(-1), kgo.StopProducerOnDataLossDetected())
	go func() {
		for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
			record, value := &kgo.Record{Topic: "input"}, ""
			_, err := fmt.Sscan(lines.Text(), &record.Partition, &value)
			check(err)
			record.Key, record.Value = fmt.Append(nil, record.Partition), []byte(value)
			client.Produce(context.Background(), record, func(_ *kgo.Record, err error) { check(err) })
		}
		os.Exit(0)
	}()
	for {
		fetches := client.PollFetches(context.Background())
		check(fetches.Err())
		fetches.EachRecord(func(r *kgo.Record) {
			producer := fmt.Sprintf("%d/%d", r.ProducerID, r.ProducerEpoch)
			fmt.Println("read", r.Topic, r.Partition, r.Offset, producer, string(r.Value))
		})
	}
}
