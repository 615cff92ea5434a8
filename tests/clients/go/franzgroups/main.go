// franz-go as a member of a group, with the classic or the consumer protocol (KIP-848).
//
// Its commands are join, owned, records and leave of steered.py. The strategy "consumer" selects KIP-848.
package main

import (
	"context"
	"os"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/clients/steer"
)

type member struct {
	client *kgo.Client
	lock   sync.Mutex
	owned  map[int32]bool
}

func (m *member) track(isOwned bool) func(context.Context, *kgo.Client, map[string][]int32) {
	return func(ctx context.Context, client *kgo.Client, topics map[string][]int32) {
		if !isOwned {
			// A failed commit shows in the test as records that are read twice.
			_ = client.CommitUncommittedOffsets(ctx)
		}
		m.lock.Lock()
		defer m.lock.Unlock()
		for _, partitions := range topics {
			for _, partition := range partitions {
				m.owned[partition] = isOwned
			}
		}
	}
}

func main() {
	m := &member{owned: map[int32]bool{}}
	steer.Run(map[string]steer.Command{
		"join": func(words steer.Words) (_ any, err error) {
			options := []kgo.Opt{
				kgo.SeedBrokers(os.Args[1]),
				kgo.WithLogger(kgo.BasicLogger(os.Stderr, kgo.LogLevelInfo, nil)),
				kgo.ConsumerGroup(words.Group),
				kgo.ConsumeTopics(words.Topic),
				kgo.HeartbeatInterval(300 * time.Millisecond),
				kgo.FetchMaxWait(200 * time.Millisecond),
				kgo.OnPartitionsAssigned(m.track(true)),
				kgo.OnPartitionsRevoked(m.track(false)),
			}
			if words.Strategy == "consumer" {
				options = append(options, kgo.ServerSideBalancer())
			}
			m.client, err = kgo.NewClient(options...)
			return nil, err
		},
		"owned": func(steer.Words) (any, error) {
			m.lock.Lock()
			defer m.lock.Unlock()
			owned := []int32{}
			for partition, isOwned := range m.owned {
				if isOwned {
					owned = append(owned, partition)
				}
			}
			return owned, nil
		},
		"records": func(steer.Words) (any, error) {
			ctx, cancel := context.WithTimeout(context.Background(), 50*time.Millisecond)
			defer cancel()
			var inbox steer.Inbox
			m.client.PollFetches(ctx).EachRecord(func(record *kgo.Record) {
				inbox.Put(record.Partition, record.Offset, steer.Record{Key: record.Key, Value: record.Value})
			})
			return inbox.Take(), nil
		},
		"leave": func(steer.Words) (any, error) {
			m.client.Close()
			return nil, nil
		},
	})
}
