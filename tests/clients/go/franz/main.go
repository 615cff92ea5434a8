// franz-go in the chaos run: a producer, which is idempotent by default, and group members.
//
// The commands and events are described in crates/chronik-accept/src/chaos/client.rs.
package main

import (
	"bufio"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

func main() {
	producer := connect("producer",
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		// By default the producer would continue with a new epoch, and only log the loss.
		kgo.ProducerOnDataLossDetected(func(topic string, partition int32) {
			fail(fmt.Errorf("the producer detected data loss in %s-%d", topic, partition))
		}))
	leave := map[string]context.CancelFunc{}
	lines := bufio.NewReader(os.Stdin)
	for {
		line, err := lines.ReadString('\n')
		if err != nil {
			return
		}
		switch words := strings.Fields(line); words[0] {
		case "send":
			send(producer, words[1], words[2], words[3], words[4])
		case "join":
			ctx, cancel := context.WithCancel(context.Background())
			leave[words[1]] = cancel
			go consume(ctx, words[1], words[2], words[3], words[4:])
		case "share":
			lifetime, err := time.ParseDuration(words[2] + "s")
			check(err)
			go func() {
				for {
					share(words[1], lifetime, words[3], words[4:])
				}
			}()
		case "leave":
			leave[words[1]]()
		case "recreated":
			// franz-go never adopts a new topic id by itself.
			producer.PurgeTopicsFromClient(words[1])
		default:
			fail(fmt.Errorf("unknown command %q", line))
		}
	}
}

func connect(name string, options ...kgo.Opt) *kgo.Client {
	prefix := func() string { return time.Now().UTC().Format("15:04:05.000 ") + name + " " }
	client, err := kgo.NewClient(append(options,
		// By default the client gives up if a broker is killed during a connection's first request.
		kgo.AlwaysRetryEOF(),
		kgo.SeedBrokers(strings.Split(os.Args[1], ",")...),
		kgo.WithLogger(kgo.BasicLogger(os.Stderr, kgo.LogLevelInfo, prefix)))...)
	check(err)
	return client
}

func send(producer *kgo.Client, id, topic, partition, value string) {
	index, err := strconv.ParseInt(partition, 10, 32)
	check(err)
	bytes, err := base64.StdEncoding.DecodeString(value)
	check(err)
	record := &kgo.Record{Topic: topic, Partition: int32(index), Value: bytes}
	producer.Produce(context.Background(), record, func(record *kgo.Record, err error) {
		if err != nil {
			fail(fmt.Errorf("a record for %s-%s was not delivered: %w", topic, partition, err))
		}
		fmt.Println("acked", id, record.Offset)
	})
}

func consume(ctx context.Context, member, protocol, group string, topics []string) {
	options := []kgo.Opt{
		kgo.ConsumerGroup(group),
		kgo.ConsumeTopics(topics...),
		// Keeps the events in order: the records of a poll are reported before the next assignment.
		kgo.BlockRebalanceOnPoll(),
		kgo.OnPartitionsAssigned(func(_ context.Context, _ *kgo.Client, assigned map[string][]int32) {
			for topic, partitions := range assigned {
				for _, partition := range partitions {
					fmt.Println("assigned", member, topic, partition)
				}
			}
		}),
	}
	if protocol == "consumer" {
		options = append(options, kgo.ServerSideBalancer())
	}
	client := connect("member "+member, options...)
	for ctx.Err() == nil {
		report(member, client.PollFetches(ctx))
		client.AllowRebalance()
	}
	client.Close()
	fmt.Println("left", member)
}

func share(member string, lifetime time.Duration, group string, topics []string) {
	fmt.Println("opening", member)
	var hasFailed atomic.Bool
	client := connect("member "+member,
		kgo.ShareGroup(group),
		kgo.ConsumeTopics(topics...),
		// An acknowledgement waits for the fetch that is in flight.
		kgo.FetchMaxWait(500*time.Millisecond),
		kgo.ShareAckCallback(func(_ *kgo.Client, results kgo.ShareAckResults) {
			if !results.Ok() {
				hasFailed.Store(true)
			}
		}))
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), lifetime)
	defer cancel()
	for ctx.Err() == nil {
		fetches := client.PollFetches(ctx)
		report(member, fetches)
		fetches.EachRecord(func(r *kgo.Record) { r.Ack(kgo.AckAccept) })
		if client.FlushAcks(ctx) == nil && !hasFailed.Swap(false) {
			fetches.EachRecord(func(r *kgo.Record) { fmt.Println("accepted", r.Topic, r.Partition, r.Offset) })
		}
	}
}

func report(member string, fetches kgo.Fetches) {
	fetches.EachError(func(topic string, partition int32, err error) {
		err = fmt.Errorf("member %s, %s-%d: %w", member, topic, partition, err)
		if isFatal(err) {
			fail(err)
		}
		fmt.Fprintln(os.Stderr, err)
	})
	fetches.EachRecord(func(r *kgo.Record) {
		fmt.Println("read", member, r.Topic, r.Partition, r.Offset, base64.StdEncoding.EncodeToString(r.Value))
	})
}

// isFatal reports whether a poll's error means lost records, or a broker error that a retry cannot fix.
// A member that lost its group session rejoins by itself.
func isFatal(err error) bool {
	var loss *kgo.ErrDataLoss
	var session *kgo.ErrGroupSession
	var broker *kerr.Error
	return errors.As(err, &loss) || !errors.As(err, &session) && errors.As(err, &broker) && !broker.Retriable
}

func check(err error) {
	if err != nil {
		fail(err)
	}
}

func fail(err error) {
	fmt.Println("fatal", err)
	os.Exit(1)
}
