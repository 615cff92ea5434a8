package main

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kversion"
)

const (
	recordsPerTransaction = 10
	valueBytes            = 1024
	// How long readBack waits for more records than it expects.
	surplusWait = 500 * time.Millisecond
)

// commitLoad runs transactions: TOPIC PARTITIONS PROTOCOL PRODUCERS PAUSE_MS DURATION_MS. The ids are TOPIC-0 and so on.
//
// After one unreported transaction of each producer it prints a line per transaction, with microseconds since 1970:
// "committed BEGIN FLUSHED END", or "aborted CAUSE".
func commitLoad(args []string) {
	topic, partitions, protocol, producers := args[0], number(args[1]), number(args[2]), number(args[3])
	pause, duration := milliseconds(args[4]), milliseconds(args[5])
	var warm, done sync.WaitGroup
	warm.Add(producers)
	for index := range producers {
		more := []kgo.Opt{kgo.TransactionalID(fmt.Sprintf("%s-%d", topic, index)), uncompressed()}
		if protocol == 1 {
			more = append(more, kgo.MaxVersions(kversion.V3_9_0()))
		}
		client := connect(kgo.LogLevelError, more...)
		done.Go(func() {
			_, _, err := transact(client, topic, partitions)
			check(err)
			warm.Done()
			warm.Wait()
			for end := time.Now().Add(duration); time.Now().Before(end); time.Sleep(pause) {
				begin, flushed, err := transact(client, topic, partitions)
				if err != nil {
					fmt.Println("aborted", err)
					check(client.EndTransaction(context.Background(), kgo.TryAbort))
					continue
				}
				fmt.Println("committed", begin.UnixMicro(), flushed.UnixMicro(), time.Now().UnixMicro())
			}
		})
	}
	done.Wait()
}

// transact commits records for three consecutive partitions. Their key identifies the transaction.
func transact(client *kgo.Client, topic string, partitions int) (begin, flushed time.Time, err error) {
	first, value := rand.Intn(partitions), make([]byte, valueBytes)
	key := binary.BigEndian.AppendUint64(nil, rand.Uint64())
	records := make([]*kgo.Record, recordsPerTransaction)
	for index := range records {
		partition := (first + index*3/recordsPerTransaction) % partitions
		records[index] = &kgo.Record{Topic: topic, Partition: int32(partition), Key: key, Value: value}
	}
	begin = time.Now()
	check(client.BeginTransaction())
	if err = client.ProduceSync(context.Background(), records...).FirstErr(); err != nil {
		return begin, flushed, err
	}
	flushed = time.Now()
	return begin, flushed, client.EndTransaction(context.Background(), kgo.TryCommit)
}

// readBack reads what commitLoad wrote, with read_committed: TOPIC TRANSACTIONS. It fails unless the topic has
// exactly this many transactions, each with all its records.
func readBack(args []string) {
	topic, expected := args[0], number(args[1])
	client := connect(kgo.LogLevelWarn, kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	records, total := map[string]int{}, 0
	for {
		patience := time.Minute
		if total >= expected*recordsPerTransaction {
			patience = surplusWait
		}
		ctx, cancel := context.WithTimeout(context.Background(), patience)
		fetches := client.PollFetches(ctx)
		cancel()
		if errors.Is(fetches.Err0(), context.DeadlineExceeded) {
			break
		}
		check(fetches.Err())
		total += fetches.NumRecords()
		fetches.EachRecord(func(record *kgo.Record) { records[string(record.Key)]++ })
	}
	whole := 0
	for _, count := range records {
		if count == recordsPerTransaction {
			whole++
		}
	}
	if whole != expected || whole != len(records) {
		check(fmt.Errorf("%d transactions committed, but %d are whole and %d are not", expected, whole, len(records)-whole))
	}
}

// plainLoad produces or fetches without transactions: produce|fetch TOPIC PARTITIONS RECORDS. It prints the
// microseconds from the first record to the last.
func plainLoad(args []string) {
	run := map[string]func(string, int, int) time.Duration{"produce": producePlain, "fetch": fetchPlain}[args[0]]
	fmt.Println(run(args[1], number(args[2]), number(args[3])).Microseconds())
}

// Batches are small, so that a cost per batch shows.
func producePlain(topic string, partitions, records int) time.Duration {
	client := connect(kgo.LogLevelWarn, uncompressed(), kgo.ProducerBatchMaxBytes(16<<10))
	ctx, value := context.Background(), make([]byte, valueBytes)
	record := func(index int) *kgo.Record {
		return &kgo.Record{Topic: topic, Partition: int32(index % partitions), Value: value}
	}
	check(client.ProduceSync(ctx, record(0)).FirstErr())
	begin := time.Now()
	for index := 1; index < records; index++ {
		client.Produce(ctx, record(index), func(_ *kgo.Record, err error) { check(err) })
	}
	check(client.Flush(ctx))
	return time.Since(begin)
}

func fetchPlain(topic string, _, records int) time.Duration {
	client := connect(kgo.LogLevelWarn, kgo.ConsumeTopics(topic), kgo.FetchMaxPartitionBytes(128<<10),
		kgo.FetchMaxWait(10*time.Millisecond))
	var begin time.Time
	for records > 0 {
		fetches := client.PollFetches(context.Background())
		check(fetches.Err())
		if begin.IsZero() {
			begin = time.Now()
		}
		records -= fetches.NumRecords()
	}
	return time.Since(begin)
}

func uncompressed() kgo.Opt {
	return kgo.ProducerBatchCompression(kgo.NoCompression())
}

func milliseconds(text string) time.Duration {
	return time.Duration(number(text)) * time.Millisecond
}
