// The loads of tests/measure/http_events.py.
//
//	httpload hook ADDRESS                    a webhook that takes 20 ms for each request
//	httpload http URL FILE SENDERS LINES     each request has LINES lines of FILE
//	httpload kafka ADDRESS FILE SENDERS TOPIC   each request has one line of FILE
//
// Each sender has one connection and waits for each response. The CA and the login are in the variables of `chronik`.
package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

var user, password = os.Getenv("CHRONIK_SASL_USERNAME"), os.Getenv("CHRONIK_SASL_PASSWORD")

func main() {
	mode, address := os.Args[1], os.Args[2]
	if mode == "hook" {
		log.Fatal(http.ListenAndServe(address, http.HandlerFunc(func(_ http.ResponseWriter, request *http.Request) {
			must(io.Copy(io.Discard, request.Body))
			time.Sleep(20 * time.Millisecond)
		})))
	}
	lines, perRequest := slices.Collect(bytes.Lines(must(os.ReadFile(os.Args[3])))), 1
	connect := func() func([]byte) { return kafkaSender(address, os.Args[5]) }
	if mode == "http" {
		perRequest = must(strconv.Atoi(os.Args[5]))
		connect = func() func([]byte) { return httpSender(address, perRequest > 1) }
	}
	bodies := make(chan []byte, len(lines))
	for chunk := range slices.Chunk(lines, perRequest) {
		bodies <- bytes.TrimSpace(bytes.Join(chunk, nil))
	}
	close(bodies)

	var senders sync.WaitGroup
	began := time.Now()
	for range must(strconv.Atoi(os.Args[4])) {
		senders.Go(func() {
			send := connect()
			for body := range bodies {
				send(body)
			}
		})
	}
	senders.Wait()
	fmt.Println(time.Since(began).Seconds())
}

func httpSender(url string, isBatch bool) func([]byte) {
	client := http.Client{Transport: &http.Transport{TLSClientConfig: tlsConfig()}}
	return func(body []byte) {
		request := must(http.NewRequest(http.MethodPost, url, bytes.NewReader(body)))
		request.SetBasicAuth(user, password)
		if isBatch {
			request.Header.Set("Content-Type", "application/x-ndjson")
		}
		response := must(client.Do(request))
		defer response.Body.Close()
		if text := must(io.ReadAll(response.Body)); response.StatusCode != http.StatusOK {
			log.Fatalf("%s: %s", response.Status, text)
		}
	}
}

func kafkaSender(address, topic string) func([]byte) {
	client := must(kgo.NewClient(
		kgo.SeedBrokers(address), kgo.DialTLSConfig(tlsConfig()), kgo.DefaultProduceTopic(topic),
		kgo.SASL(scram.Auth{User: user, Pass: password}.AsSha256Mechanism()),
		kgo.ProducerLinger(0), kgo.ProducerBatchCompression(kgo.NoCompression()),
	))
	return func(value []byte) {
		must(client.ProduceSync(context.Background(), kgo.SliceRecord(value)).First())
	}
}

func tlsConfig() *tls.Config {
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	config.RootCAs.AppendCertsFromPEM(must(os.ReadFile(os.Getenv("CHRONIK_TLS_CA"))))
	return config
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
