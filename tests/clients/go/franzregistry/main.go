// The schema registry client of franz-go, with its wire format. serializers.py describes the commands.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"

	"github.com/twmb/franz-go/pkg/sr"

	"chronik/clients/steer"
)

const idHeader = "__value_schema_id"

// serializer is the Schema of orders.py, and how to use it.
type serializer struct {
	Format     sr.SchemaType
	Text       string
	References []struct{ Name, Subject, Text string }
	// For Protobuf: a FileDescriptorSet in place of generated code, and the message's name.
	Descriptors []byte
	Message     string
	Register    bool
	Header      bool
}

var (
	ctx    = context.Background()
	client *sr.Client
	wire   sr.ConfluentHeader
)

// resolve registers the schema or looks it up. The library leaves that choice to its caller.
func (s serializer) resolve(subject, text string, references []sr.SchemaReference) (sr.SubjectSchema, error) {
	call := client.LookupSchema
	if s.Register {
		call = client.CreateSchema
	}
	found, err := call(ctx, subject, sr.Schema{Schema: text, Type: s.Format, References: references})
	if refusal := (*sr.ResponseError)(nil); errors.As(err, &refusal) {
		err = fmt.Errorf("%d: %w", refusal.ErrorCode, err)
	}
	return found, err
}

func serialize(words steer.Words) (any, error) {
	var s serializer
	if err := json.Unmarshal(words.Serializer, &s); err != nil {
		return nil, err
	}
	var references []sr.SchemaReference
	for _, reference := range s.References {
		found, err := s.resolve(reference.Subject, reference.Text, nil)
		if err != nil {
			return nil, err
		}
		references = append(references, sr.SchemaReference{Name: reference.Name, Subject: found.Subject, Version: found.Version})
	}
	found, err := s.resolve(words.Topic+"-value", s.Text, references)
	if err != nil {
		return nil, err
	}
	payload, index := []byte(words.Value), []int(nil)
	switch s.Format {
	case sr.TypeAvro:
		payload, err = encodeAvro(found.Schema, payload)
	case sr.TypeProtobuf:
		payload, index, err = encodeProtobuf(s.Descriptors, s.Message, payload)
	}
	if err != nil {
		return nil, err
	}
	if s.Header {
		guid, err := wire.AppendEncodeGUID(nil, found.GUID, index)
		return steer.Record{Value: payload, Headers: []steer.Header{{Name: idHeader, Value: guid}}}, err
	}
	prefix, err := wire.AppendEncode(nil, found.ID, index)
	return steer.Record{Value: append(prefix, payload...)}, err
}

// deserialize uses nothing but the record and the registry.
func deserialize(words steer.Words) (any, error) {
	record := words.Records[0]
	framed := record.Value
	for _, header := range record.Headers {
		if header.Name == idHeader {
			framed = append(header.Value, record.Value...)
		}
	}
	id, guid, payload, err := wire.DecodeIDOrGUID(framed)
	if err != nil {
		return nil, err
	}
	var found sr.SubjectSchema
	if guid == "" {
		found.Schema, err = client.SchemaByID(serialized, id)
	} else {
		found, err = client.SchemaByGUID(serialized, guid)
	}
	if err != nil {
		return nil, err
	}
	switch found.Type {
	case sr.TypeAvro:
		return decodeAvro(found.Schema, payload)
	case sr.TypeProtobuf:
		return decodeProtobuf(found.Schema, payload)
	}
	return json.RawMessage(payload), nil
}

func main() {
	var err error
	if client, err = sr.NewClient(sr.URLs(os.Args[1])); err != nil {
		log.Fatal(err)
	}
	steer.Run(map[string]steer.Command{"serialize": serialize, "deserialize": deserialize})
}
