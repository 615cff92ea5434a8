// franz-go as members of a share group (KIP-932). suites/share_groups.py describes the commands.
package main

import (
	"context"
	"errors"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/clients/steer"
)

var statuses = map[string]kgo.AckStatus{"accept": kgo.AckAccept, "release": kgo.AckRelease, "reject": kgo.AckReject}

type member struct {
	client *kgo.Client
	held   []*kgo.Record
	lock   sync.Mutex
	// The errors of acknowledgements that are not reported yet.
	failure error
}

func (m *member) onAcknowledged(_ *kgo.Client, results kgo.ShareAckResults) {
	m.lock.Lock()
	defer m.lock.Unlock()
	m.failure = errors.Join(m.failure, results.Error())
}

func (m *member) poll() (any, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 100*time.Millisecond)
	defer cancel()
	fetches := m.client.PollFetches(ctx)
	if err := fetches.Err(); err != nil && !errors.Is(err, context.DeadlineExceeded) {
		return nil, err
	}
	m.held = fetches.Records()
	found := []any{}
	for _, record := range m.held {
		found = append(found, []any{record.Offset, record.DeliveryCount(), string(record.Value)})
	}
	return found, nil
}

func (m *member) acknowledge(types []string) (any, error) {
	for index, record := range m.held {
		record.Ack(statuses[types[index]])
	}
	if err := m.client.FlushAcks(context.Background()); err != nil {
		return nil, err
	}
	m.lock.Lock()
	defer m.lock.Unlock()
	failure := m.failure
	m.failure = nil
	return nil, failure
}

func main() {
	members := map[string]*member{}
	steer.Run(map[string]steer.Command{
		"join": func(words steer.Words) (_ any, err error) {
			m := &member{}
			members[words.Member] = m
			m.client, err = kgo.NewClient(
				kgo.SeedBrokers(strings.Split(os.Args[1], ",")...),
				kgo.WithLogger(kgo.BasicLogger(os.Stderr, kgo.LogLevelInfo, nil)),
				kgo.ShareGroup(words.Group),
				kgo.ConsumeTopics(words.Topic),
				kgo.FetchMaxWait(100*time.Millisecond),
				kgo.ShareMaxRecords(int32(words.Count)),
				kgo.ShareAckCallback(m.onAcknowledged),
			)
			return nil, err
		},
		"poll":        func(words steer.Words) (any, error) { return members[words.Member].poll() },
		"acknowledge": func(words steer.Words) (any, error) { return members[words.Member].acknowledge(words.Types) },
		"leave": func(words steer.Words) (any, error) {
			members[words.Member].client.Close()
			return nil, nil
		},
	})
}
