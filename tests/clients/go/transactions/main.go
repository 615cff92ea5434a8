// The Go clients with transactions: transactions MODE ARGUMENT... BOOTSTRAP
//
//	franz, sarama              driven by suites/transactions.py
//	transform, observe         driven by crates/chronik-accept/src/chaos/transactions.rs
//	commit, read-back, plain   the loads of crates/chronik-accept/src/parts/transactions.rs
package main

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// The Java client's retry.backoff.ms. With its own defaults franz-go waits up to 5 s for a new leader.
const backoff = 100 * time.Millisecond

func main() {
	modes := map[string]func(args []string){
		"franz": steerFranz, "sarama": steerSarama,
		"transform": transform, "observe": observe,
		"commit": commitLoad, "read-back": readBack, "plain": plainLoad,
	}
	if len(os.Args) < 3 || modes[os.Args[1]] == nil {
		check(fmt.Errorf("usage: transactions MODE ARGUMENT... BOOTSTRAP"))
	}
	modes[os.Args[1]](os.Args[2 : len(os.Args)-1])
}

func bootstrap() []string {
	return strings.Split(os.Args[len(os.Args)-1], ",")
}

// options returns the options of every franz-go client, followed by the given ones.
func options(level kgo.LogLevel, more ...kgo.Opt) []kgo.Opt {
	prefix := func() string { return time.Now().UTC().Format("15:04:05.000 ") }
	return append([]kgo.Opt{
		kgo.SeedBrokers(bootstrap()...),
		// By default the client gives up if a broker is killed during a connection's first request.
		kgo.AlwaysRetryEOF(),
		kgo.RetryBackoffFn(func(int) time.Duration { return backoff }),
		kgo.RequestRetries(600),
		kgo.MetadataMinAge(backoff),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerLinger(0),
		kgo.WithLogger(kgo.BasicLogger(os.Stderr, level, prefix)),
	}, more...)
}

func connect(level kgo.LogLevel, more ...kgo.Opt) *kgo.Client {
	client, err := kgo.NewClient(options(level, more...)...)
	check(err)
	return client
}

func number(text string) int {
	value, err := strconv.Atoi(text)
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		fmt.Println("fatal", err)
		os.Exit(1)
	}
}
