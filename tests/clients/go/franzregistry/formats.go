package main

import (
	"encoding/base64"
	"encoding/json"

	"github.com/twmb/avro"
	"github.com/twmb/franz-go/pkg/sr"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"
)

// serialized requests Protobuf schemas as descriptors. It has no effect on the other formats.
var serialized = sr.WithParams(ctx, sr.Format("serialized"))

// withReferences visits the schemas that this one references, and then the schema itself.
func withReferences(name string, schema sr.Schema, visit func(name, text string) error) error {
	for _, reference := range schema.References {
		found, err := client.SchemaByVersion(serialized, reference.Subject, reference.Version)
		if err != nil {
			return err
		}
		if err := withReferences(reference.Name, found.Schema, visit); err != nil {
			return err
		}
	}
	return visit(name, schema.Schema)
}

func parseAvro(schema sr.Schema) (parsed *avro.Schema, err error) {
	var cache avro.SchemaCache
	err = withReferences("", schema, func(_, text string) (err error) {
		parsed, err = cache.Parse(text)
		return err
	})
	return parsed, err
}

func encodeAvro(schema sr.Schema, text []byte) ([]byte, error) {
	parsed, err := parseAvro(schema)
	if err != nil {
		return nil, err
	}
	var value any
	if err := parsed.DecodeJSON(text, &value); err != nil {
		return nil, err
	}
	return parsed.Encode(value)
}

func decodeAvro(schema sr.Schema, payload []byte) (value any, err error) {
	parsed, err := parseAvro(schema)
	if err != nil {
		return nil, err
	}
	_, err = parsed.Decode(payload, &value)
	return value, err
}

// encodeProtobuf also returns the index of the message, which is at the top level of its file.
func encodeProtobuf(descriptors []byte, name string, text []byte) ([]byte, []int, error) {
	var set descriptorpb.FileDescriptorSet
	if err := proto.Unmarshal(descriptors, &set); err != nil {
		return nil, nil, err
	}
	files, err := protodesc.NewFiles(&set)
	if err != nil {
		return nil, nil, err
	}
	descriptor, err := files.FindDescriptorByName(protoreflect.FullName(name))
	if err != nil {
		return nil, nil, err
	}
	message := dynamicpb.NewMessage(descriptor.(protoreflect.MessageDescriptor))
	if err := protojson.Unmarshal(text, message); err != nil {
		return nil, nil, err
	}
	payload, err := proto.Marshal(message)
	return payload, []int{descriptor.Index()}, err
}

func decodeProtobuf(schema sr.Schema, framed []byte) (json.RawMessage, error) {
	const root = "root.proto"
	var set descriptorpb.FileDescriptorSet
	err := withReferences(root, schema, func(name, text string) error {
		bytes, err := base64.StdEncoding.DecodeString(text)
		if err != nil {
			return err
		}
		file := &descriptorpb.FileDescriptorProto{}
		set.File = append(set.File, file)
		err = proto.Unmarshal(bytes, file)
		file.Name = &name
		return err
	})
	if err != nil {
		return nil, err
	}
	files, err := protodesc.NewFiles(&set)
	if err != nil {
		return nil, err
	}
	file, err := files.FindFileByPath(root)
	if err != nil {
		return nil, err
	}
	index, payload, err := wire.DecodeIndex(framed, 1)
	if err != nil {
		return nil, err
	}
	message := dynamicpb.NewMessage(file.Messages().Get(index[0]))
	if err := proto.Unmarshal(payload, message); err != nil {
		return nil, err
	}
	return protojson.Marshal(message)
}
