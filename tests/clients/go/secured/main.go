// franz-go and sarama over TLS and SASL: LIBRARY JOB. suites/security.py describes the job.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"log"
	"os"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

type job struct {
	Bootstrap, Topic, Group   string
	Values                    []string
	CA, Certificate, Key      string
	Mechanism, User, Password string
}

func main() {
	var j job
	check(json.Unmarshal([]byte(os.Args[2]), &j))
	map[string]func(job){"franz": withFranz, "sarama": withSarama}[os.Args[1]](j)
}

func (j job) tls() *tls.Config {
	ca, err := os.ReadFile(j.CA)
	check(err)
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	config.RootCAs.AppendCertsFromPEM(ca)
	if j.Certificate != "" {
		certificate, err := tls.LoadX509KeyPair(j.Certificate, j.Key)
		check(err)
		config.Certificates = []tls.Certificate{certificate}
	}
	return config
}

func withFranz(j job) {
	options := []kgo.Opt{
		kgo.SeedBrokers(j.Bootstrap), kgo.DialTLSConfig(j.tls()),
		kgo.ConsumerGroup(j.Group), kgo.ConsumeTopics(j.Topic), kgo.DisableAutoCommit(),
	}
	if j.Mechanism != "" {
		options = append(options, kgo.SASL(map[string]sasl.Mechanism{
			"PLAIN":         plain.Auth{User: j.User, Pass: j.Password}.AsMechanism(),
			"SCRAM-SHA-256": scram.Auth{User: j.User, Pass: j.Password}.AsSha256Mechanism(),
			"SCRAM-SHA-512": scram.Auth{User: j.User, Pass: j.Password}.AsSha512Mechanism(),
		}[j.Mechanism]))
	}
	client, err := kgo.NewClient(options...)
	check(err)
	defer client.Close()
	ctx := context.Background()
	for _, value := range j.Values {
		check(client.ProduceSync(ctx, &kgo.Record{Topic: j.Topic, Value: []byte(value)}).FirstErr())
	}
	for count := 0; count < len(j.Values); {
		fetches := client.PollFetches(ctx)
		check(fetches.Err())
		fetches.EachRecord(func(record *kgo.Record) { fmt.Println(string(record.Value)) })
		count += fetches.NumRecords()
	}
	check(client.CommitUncommittedOffsets(ctx))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
